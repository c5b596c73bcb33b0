package setup

import (
	"errors"
	"fmt"
	"strings"

	"modmirror/cmd/internal/config"
)

func checkIssuer(s string) error {
	if issuer, _, found := strings.Cut(s, "/.well-known/"); found {
		return fmt.Errorf("want the issuer itself: %.300s", issuer)
	}
	return checkURL(s)
}

// cutClaim splits a claim such as "groups=developers" into its name and value.
func cutClaim(s string) (name, value string) {
	name, value, _ = strings.Cut(s, "=")
	return config.Unquote(name), config.Unquote(value)
}

// splitClaims splits a list that repeats one claim name, such as "groups=a,groups=b". Any other
// input is returned whole, for [checkClaim] to validate.
func splitClaims(s string) []string {
	first, _ := cutClaim(s)
	parts := strings.Split(s, ",")
	for _, part := range parts {
		if name, _ := cutClaim(part); name != first {
			return []string{s}
		}
	}
	return parts
}

// ldapName matches an LDAP distinguished name, such as "cn=dev,dc=example".
var ldapName = config.LazyRegexp(`^(?i)(cn|ou|uid)=`)

func checkClaim(s string) error {
	name, value := cutClaim(s)
	hasName := name != "" && !strings.ContainsAny(name, " !~,")
	hasValue := value != "" && !strings.ContainsAny(value[:1], "=[")
	// A separator is part of the value if the value is an LDAP name or is in double quotes.
	isOneValue := ldapName().MatchString(value) || strings.HasSuffix(s, `"`+value+`"`)

	switch {
	case !hasName || !hasValue:
		return errors.New("want a claim and its value, such as groups=developers")
	case strings.ContainsAny(strings.TrimRight(value, "="), ",;=") && !isOneValue:
		return fmt.Errorf("want one value; to let in either of two, write %.100s=ONE,%.100s=OTHER; "+
			"put double quotes around a value that has such a character", name, name)
	case name == "email" && strings.Index(value, "@") <= 0:
		return errors.New("want a whole address, or a pattern such as email=*@example.com")
	}
	return nil
}

// Claims formats a claim that the operator entered as YAML for the settings template:
// groups=developers becomes {"groups": "developers"}. If all readers are selected by their Google
// Workspace domain (the "hd" claim), the result requires that claim too. An email claim alone would
// be unsafe, because a personal Google account can use a company address.
func (s SignIn) Claims(answer string) string {
	var workspaces []string
	for _, reader := range s.Readers {
		if name, value := cutClaim(reader); name == "hd" {
			workspaces = append(workspaces, value)
		}
	}

	name, value := cutClaim(answer)
	if name == "hd" || len(workspaces) < len(s.Readers) {
		return fmt.Sprintf("{%q: %q}", name, value)
	}
	return fmt.Sprintf(`{%q: %q, "hd": %s}`, name, value, listYAML(workspaces))
}
