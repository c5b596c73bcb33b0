package config

import (
	"strings"
	"testing"
)

func TestParseRefuses(t *testing.T) {
	for path, want := range map[string]string{
		"https://example.com/go": "after the host",
		"/a/../b":                "is not a path",
		"/a b":                   "is not a path",
		"example.com/go":         "would hide the modules",
		"/sumdb/x":               "would hide the endpoint",
	} {
		if _, err := ParsePrefixes([]string{path}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %v, want an error with %q", path, err, want)
		}
	}
}
