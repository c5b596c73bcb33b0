package sumdb

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

var (
	// hashAfterVersion matches the rest of a go.sum line. A database may add files and algorithms.
	hashAfterVersion = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^(/\S+)? \S+\n$`) })
	// sourceLine matches the third line of a legacy record, which names no module version.
	sourceLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^\S+ \d+ \d+\n$`) })
)

// IsLegacyRecord reports whether text is a record that newer clients reject. See
// [artifact.Logged.Text].
func IsLegacyRecord(text []byte) bool {
	lines := slices.Collect(bytes.Lines(text))
	return len(lines) == 3 && sourceLine().Match(lines[2])
}

// SumsOf is [artifact.Record.Sums] for a record from outside the cluster. It also refuses a record
// with lines that are not about m. A monitor of the log may file such a record under another
// module, so that the author of m never learns of its hashes.
//
// The catalog must not apply this rule, because nodes of all releases must accept the same entries.
func SumsOf(r artifact.Record, m module.Version) (zip, mod string, err error) {
	if zip, mod, err = r.Sums(m); err != nil {
		return "", "", err
	}

	number := 0
	for line := range strings.Lines(string(r.Text)) {
		number++
		rest, namesModule := strings.CutPrefix(line, m.Path+" "+m.Version)
		isHash := namesModule && hashAfterVersion().MatchString(rest)
		isSource := number == 3 && sourceLine().MatchString(line)
		if !isHash && !isSource {
			return "", "", fmt.Errorf("record %d of %s has a line that is not a hash of %s: %.200q: %w",
				r.ID, r.Database, m, line, artifact.ErrVerification)
		}
	}
	return zip, mod, nil
}
