package azure

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"net/url"
	"strings"
	"time"

	"modmirror/mirror/base/expiry"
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

	resource  string    // the URL in front of a SAS, or ""
	starts    time.Time // zero if the SAS does not say
	keyStarts time.Time // the start of the key that signed a user delegation SAS
}

// end returns the expiry of a SAS. The time of its renewal is zero unless the node has seen it.
func (s secret) end(renewed time.Time) expiry.Date {
	life := expiry.Life{From: s.starts, Until: s.Expires, Renewed: renewed}
	if renewed.IsZero() { // one key can sign many short tokens, so a renewal says more
		life.From = cmp.Or(s.starts, s.keyStarts)
	}
	return life.End()
}

// accountURL returns the URL of a SAS without its container, or "" if the secret has no URL.
func (s secret) accountURL(account string) string {
	u, ok := rest.ParseEndpoint(s.resource)
	if !ok {
		return s.resource // the caller refuses it
	}

	// The SAS of an account also comes with the URLs of its other services.
	for _, service := range []string{"blob", "dfs", "file", "queue", "table"} {
		if suffix, ok := strings.CutPrefix(u.Host, account+"."+service+"."); ok {
			return u.Scheme + "://" + account + ".blob." + suffix
		}
	}

	server := u.Scheme + "://" + u.Host
	if accountOf(server) == "" && strings.HasPrefix(u.Path+"/", "/"+account+"/") { // as in an emulator
		return server + "/" + account
	}
	return server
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

// chooseSecret returns the first key or SAS that is configured for the account. The results are zero
// if there is none.
func chooseSecret(account string, c rest.Config) (rest.Source, secret, error) {
	if c.SecretKeyFile != "" {
		file := &keyFile{account: account, config: c}
		s, _, err := file.read()
		return file.source(), s, err
	}

	for _, name := range []string{"AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_KEY", "AZURE_STORAGE_SAS_TOKEN"} {
		s, err := parseSecret(name, strings.TrimSpace(c.Env[name]))
		if s.account == account || s.account == "" && accountVariable(c, account, name) != "" {
			fetch := func(context.Context) (rest.Credential, error) { return s.Credential, nil }
			end := func() expiry.Date { return s.end(time.Time{}) }
			return rest.Source{Name: name, Advice: secretAdvice, Fetch: fetch, Expiry: end}, s, err
		}
	}
	return rest.Source{}, secret{}, nil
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
	if resource, _, ok := strings.Cut(text, "?"); ok && strings.Contains(resource, "://") {
		s.resource = resource
	}

	s.starts, s.Expires = parseTime(query.Get("st")), parseTime(query.Get("se"))
	s.keyStarts = parseTime(query.Get("skt"))
	if keyExpires := parseTime(query.Get("ske")); !keyExpires.IsZero() && keyExpires.Before(s.Expires) {
		s.Expires = keyExpires // a user delegation SAS ends with its key
	}
	return s, nil
}

// parseTime parses a time in a SAS, which is in UTC unless it has a zone. It returns the zero time for
// any other text.
func parseTime(text string) time.Time {
	layouts := []string{time.RFC3339, "2006-01-02T15:04Z07:00", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly}
	for _, layout := range layouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t
		}
	}
	return time.Time{}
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
