package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/policy"
)

// PolicyWarning returns a warning if the setup directory dir has a policy that differs from the text
// inForce, and otherwise "".
func PolicyWarning(dir, inForce string) string {
	file := filepath.Join(dir, policyName)
	p, err := readPolicy(file)
	switch {
	case err != nil:
		return fmt.Sprintf("%s: %v", file, err)
	case p == nil || isPolicyOf(inForce, p.Text):
		return ""
	}
	return unappliedPolicy(file)
}

// readPolicy returns nil if the operator has deleted the file.
func readPolicy(file string) (*policy.Policy, error) {
	text, err := readText(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return policy.Parse([]byte(text))
}

// unappliedPolicy returns the warning for a policy file that is not in force. Its command is the
// manual's pipeline.
func unappliedPolicy(file string) string {
	return fmt.Sprintf("%s is not applied, and differs from the policy in force. If the file is right, run: "+
		"modmirror policy test %[1]s --keep-waivers && modmirror policy apply %[1]s --keep-waivers", printable.Shell(file))
}

// isPolicyOf reports whether a policy of the cluster is that of a file, plus any approved waivers,
// which "policy apply --keep-waivers" adds.
func isPolicyOf(applied, file string) bool {
	lines := slices.Collect(strings.Lines(strings.ReplaceAll(applied, "\r\n", "\n")))
	lines = slices.DeleteFunc(lines, func(line string) bool {
		return policy.IsApprovedLine(line) && !strings.Contains(file, strings.TrimSpace(line))
	})

	have, want := valuesOf(strings.Join(lines, "")), valuesOf(file)
	for _, values := range []settingValues{have, want} {
		for _, key := range []string{"rules", "waivers"} {
			if list := values[key]; list != nil && len(list.Content) == 0 {
				delete(values, key)
			}
		}
	}
	return maps.EqualFunc(have, want, isSameValue)
}
