package config

import (
	"strings"
)

// credentials matches the user and password of a URL, with or without its scheme. It does not match
// an @ after a slash, as in https://proxy.example.com/m/@v/list.
var credentials = lazyRegexp(`//[^\s/"'@]+@|//[^\s/"'@:]+:[^/"'@]+@|[^\s/"'@:]+:[^\s/"'@]+@`)

// HideCredentials masks the credentials in all URLs in s. It is needed because error messages quote
// URLs that were mistyped or passed to the wrong setting.
func HideCredentials(s string) string {
	if !strings.Contains(s, "@") {
		return s
	}
	return credentials().ReplaceAllStringFunc(s, func(found string) string {
		if strings.HasPrefix(found, "//") {
			return "//***@"
		}
		return "***@"
	})
}

var urlQuery = lazyRegexp(`\?[^,|]*`)

var urlPath = lazyRegexp(`/[^,\]]+`)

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
