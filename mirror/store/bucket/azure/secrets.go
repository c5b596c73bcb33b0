package azure

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/store/bucket/rest"
)

// The labels of stored credentials. The signature of a SAS is its Secret, and its other parameters
// are its ID.
const (
	labelKey = "an account key"
	labelSAS = "a SAS"
)

const secretAdvice = "replace it with a current account key or a new SAS"

// secret is an account key or a SAS. A connection string also gives the account and its URL.
type secret struct {
	rest.Credential
	account, endpoint string
}

// accountOf returns the account in the host name of a URL, or "" if there is none.
func accountOf(rawURL string) (account string) {
	if u, err := url.Parse(rawURL); err == nil && strings.Contains(u.Host, ".blob.") {
		account, _, _ = strings.Cut(u.Host, ".")
	}
	return account
}

// accountVariable returns a variable of the Azure CLI, unless these describe another account.
func accountVariable(c rest.Config, account, name string) string {
	if cmp.Or(strings.TrimSpace(c.Env["AZURE_STORAGE_ACCOUNT"]), account) != account {
		return ""
	}
	return strings.TrimSpace(c.Env[name])
}

// chooseSecret returns the first key or SAS that is configured for the account, and the endpoint
// that comes with it. The source is zero if there is none.
func chooseSecret(account string, c rest.Config) (_ rest.Source, endpoint string, _ error) {
	if file := c.SecretKeyFile; file != "" {
		s, err := readKeyFile(file)
		if err == nil && cmp.Or(s.account, account) != account {
			err = fmt.Errorf("the credential in %s is not for the account %s", file, account)
		}

		fetch := func(context.Context) (rest.Credential, error) {
			s, err := readKeyFile(file)
			return s.Credential, err
		}
		always := func() bool { return true }
		return rest.Source{Name: "the file " + file, Advice: secretAdvice, Fetch: fetch, Changed: always}, s.endpoint, err
	}

	for _, name := range []string{"AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN"} {
		s, err := parseSecret(name, strings.TrimSpace(c.Env[name]))
		if s.account == account || s.account == "" && accountVariable(c, account, name) != "" {
			fetch := func(context.Context) (rest.Credential, error) { return s.Credential, nil }
			return rest.Source{Name: name, Advice: secretAdvice, Fetch: fetch}, s.endpoint, err
		}
	}
	return rest.Source{}, "", nil
}

// CheckKeyFile returns an error unless the file has an account key, a SAS or a connection string.
func CheckKeyFile(file string) error {
	_, err := readKeyFile(file)
	return err
}

func readKeyFile(file string) (secret, error) {
	text, err := rest.ReadSecret(file)
	if err != nil {
		return secret{}, err
	}
	return parseSecret(file, text)
}

// parseSecret parses an account key, a SAS, a URL with a SAS, or a connection string. An error
// names the origin of the text, and does not quote it.
func parseSecret(origin, text string) (s secret, err error) {
	text = strings.Trim(text, `"'`) // the Azure CLI prints JSON strings
	if strings.Contains(text, ";") {
		s, text = parseConnectionString(text)
	}

	if key, err := base64.StdEncoding.DecodeString(text); err == nil && len(key) > 0 {
		s.Credential = rest.Credential{Label: labelKey, Secret: text}
		return s, nil
	}

	// Some tools do not escape the plus signs of a signature.
	query, err := url.ParseQuery(strings.ReplaceAll(text[strings.Index(text, "?")+1:], "+", "%2B"))
	if err != nil || query.Get("sig") == "" || query.Get("sv") == "" {
		return secret{}, fmt.Errorf("%s must have an account key, a SAS or a connection string, and nothing else", origin)
	}

	s.Credential = rest.Credential{Label: labelSAS, Secret: query.Get("sig")}
	s.account = cmp.Or(s.account, accountOf(text))
	query.Del("sig")
	s.ID = query.Encode()
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if expires, err := time.Parse(layout, query.Get("se")); err == nil {
			s.Expires = expires
		}
	}
	return s, nil
}

func parseConnectionString(text string) (s secret, keyOrSAS string) {
	fields := map[string]string{}
	for field := range strings.SplitSeq(text, ";") {
		name, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		fields[strings.ToLower(name)] = value
	}

	s = secret{account: fields["accountname"], endpoint: fields["blobendpoint"]}
	if suffix := fields["endpointsuffix"]; s.endpoint == "" && suffix != "" {
		s.endpoint = "https://" + s.account + ".blob." + suffix
	}
	s.account = cmp.Or(s.account, accountOf(s.endpoint)) // a string with a SAS has no AccountName
	return s, cmp.Or(fields["accountkey"], fields["sharedaccesssignature"])
}
