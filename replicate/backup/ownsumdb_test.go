package backup

import (
	"strings"
	"testing"
)

func TestInheritedSaysWhetherNameEnds(t *testing.T) {
	for want, name := range map[string]InheritedName{
		"sum.example.com ends":                            {},
		"sum.example.com continues only if its witnesses": {Witnessed: true},
		"--bucket s3://b/p and --own-sumdb-bucket":        {Witnessed: true, Bucket: "s3://b/p"},
	} {
		var out strings.Builder
		name.Name = "sum.example.com"
		Inherited{name}.Print(&out)
		if got := out.String(); !strings.Contains(got, want) || strings.Contains(got, "new name") != (name.Bucket == "") {
			t.Errorf("Print(%+v) = %q, want %q", name, got, want)
		}
	}
}
