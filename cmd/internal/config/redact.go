package config

import (
	"strings"
)

// credentials matches the user and password of a URL, with or without its scheme. It does not match
// an @ after a slash, as in https://proxy.example.com/m/@v/list.
var credentials = LazyRegexp(`//[^\s/"'@]+@|//[^\s/"'@:]+:[^/"'@]+@|[^\s/"'@:]+:[^\s/"'@]+@`)

// HideCredentials masks the credentials in all URLs in s. It is needed because error messages quote
// URLs that were mistyped or passed to the wrong setting.
func HideCredentials(s string) string {
	if !strings.Contains(s, "@") {
		return s
	}
	return credentials().ReplaceAllStringFunc(s, hideCredential)
}

// hostInSentence matches the end of a URL without a path, if punctuation or several words follow.
// The text from there to a later @ is no password with spaces.
var hostInSentence = LazyRegexp(`^//[^:]+:(\s+\S+\s|\d{1,5}:\s)` +
	`|^//(\[\S*\]|localhost|[^:]+\.[^:]+):\d{1,5}([:;,.)]+\s|\n|\s+\S+\s)`)

// hideCredential masks one match of [credentials].
func hideCredential(found string) string {
	if found == "//git@" { // the user that git hosts have for ssh
		return found
	}
	if host := hostInSentence().FindString(found); host != "" {
		return host + HideCredentials(found[len(host):])
	}

	credential := strings.TrimLeft(found, "/([<`")
	return strings.TrimSuffix(found, credential) + "***@"
}

var urlQuery = LazyRegexp(`\?[^,|]*`)

var urlPath = LazyRegexp(`/[^,\]]+`)

// Redact masks the user, password and query of each URL in a setting's value. It does not parse the
// URLs, because a password may be badly escaped. Nothing else needs masking, because all other
// secrets are configured as paths to files.
func Redact(name, value string) string {
	schemeIsOptional := name == "upstream" || name == "follow" || name == "sumdb"
	if !strings.Contains(value, "://") && !schemeIsOptional {
		return value
	}

	parts := strings.Split(value, "://")
	for i, part := range parts {
		if at := strings.LastIndex(part, "@"); at >= 0 {
			part = "***" + part[at:]
		}
		if name == "refusals-to" { // webhook URLs often have a secret in their path
			part = urlPath().ReplaceAllString(part, "/***")
		}
		parts[i] = urlQuery().ReplaceAllString(part, "?***")
	}
	return strings.Join(parts, "://")
}
