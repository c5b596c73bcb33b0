package backup

import (
	"errors"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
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

func TestWitnessesAloneFailDrill(t *testing.T) {
	name := artifact.OwnName{Name: "sum.example.com"}
	name.Witnesses = []string{"witness.example.com"}

	for reason, want := range map[string]error{"": artifact.ErrVerification, "accepted": nil} {
		d := drill{restore: &restore{RestoreOptions: RestoreOptions{Reason: reason}}}
		if err := d.checkLossIsAccepted(name, false); !errors.Is(err, want) {
			t.Errorf("with reason %q: got %v, want %v", reason, err, want)
		}
	}
}
