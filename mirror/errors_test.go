package mirror

import (
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

func TestReasonNamesModuleOnce(t *testing.T) {
	expand := strings.NewReplacer("M", "example.com/m").Replace
	for in, want := range map[string]string{
		"M@v1.0.0 zip: M@v1.0.0 zip: https://p.example: 404: M@v1.0.0: no tag": "M@v1.0.0 zip: the source: 404: no tag",

		"M list: not found: module M: no versions": "M list: not found: no versions",
		"M@v1.0.0 info: M@v1.0.0 zip: too large":   "M@v1.0.0 info: zip: too large",
		"M@main: M@v1.0.0 mod: gone":               "M@main: M@v1.0.0 mod: gone",
		"M/sub list: M: no such repository":        "M/sub list: M: no such repository",
	} {
		if got := Reason(artifact.NotExist("%s", expand(in))); got != expand(want) {
			t.Errorf("Reason(%q) = %q, want %q", expand(in), got, expand(want))
		}
	}
}
