package setup

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestPolicyWarningOnlyForADifference(t *testing.T) {
	t.Parallel()
	const deny = "rules: [{deny: example.com/m}]\n"
	for name, c := range map[string]struct{ file, inForce, want string }{
		"another layout":        {file: "# ours\nrules:\n  - deny: \"example.com/m\"\n", inForce: deny},
		"no rule and no policy": {file: "rules: []\n"},
		"no file":               {inForce: deny},
		"not applied":           {file: deny, want: "modmirror policy apply FILE"},
		"invalid":               {file: "ruls: []\n", want: "FILE: line 1"},
	} {
		file := filepath.Join(t.TempDir(), policyName)
		if c.file != "" {
			write(t, file, c.file)
		}

		got := strings.ReplaceAll(PolicyWarning(filepath.Dir(file), c.inForce), file, "FILE")
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got the warning %q, want %q", name, got, c.want)
		}
	}
}
