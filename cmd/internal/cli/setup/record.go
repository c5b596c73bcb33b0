package setup

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

const (
	// recordName is the file in /etc/modmirror that holds the [record]. Only root can read it, because
	// a digest gives a weak password away.
	recordName = ".installed"

	maxRecordLines = 1000
)

// record lists the secrets that installations have written to a machine or replaced there, the
// oldest first. Each line has a digest of the contents, and the file's name:
//
//	9f86d081…0f00a08 git-token
//
// The last line of a name stands for the contents that an installation wrote last.
type record []string

func (m *Machine) readRecord() (record, error) {
	text, err := readText(m.path(recordName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, fmt.Errorf("%w, so nothing was changed. Delete that file, and run this command again", err)
	}
	return strings.Split(strings.TrimSpace(text), "\n"), nil
}

func recordLine(name, text string) string {
	return fmt.Sprintf("%x %s", sha256.Sum256([]byte(strings.TrimSpace(text))), name)
}

// has reports whether the named file has ever had these contents.
func (r record) has(name, text string) bool { return slices.Contains(r, recordLine(name, text)) }

// isLast reports whether these are the contents that an installation wrote last to the named file.
func (r record) isLast(name, text string) bool {
	for _, line := range slices.Backward(r) {
		if _, other, _ := strings.Cut(line, " "); other == name {
			return line == recordLine(name, text)
		}
	}
	return false
}

// with returns the record with one more line at its end.
func (r record) with(name, text string) record {
	line := recordLine(name, text)
	r = append(slices.DeleteFunc(slices.Clone(r), func(s string) bool { return s == line }), line)
	return r[max(0, len(r)-maxRecordLines):]
}

func (r record) String() string { return strings.Join(r, "\n") + "\n" }

// planRecord adds the secrets that p writes to the record past, and notes those that go back to
// earlier contents. Only the operator knows whether that takes a mistake back, or undoes a rotation.
func (m *Machine) planRecord(p *plan, d *directory, past record) {
	next := past
	for _, name := range d.names() {
		isReplaceableSecret := name != settingsName && !isUnit(name) && d.whyNotReplaced(name) == ""
		if !isReplaceableSecret || !p.writes(name) {
			continue
		}

		want := d.files[name]
		isUnchanged := past.isLast(name, want)
		if have, err := readText(m.path(name)); err == nil { // a missing or empty file has no secret
			isUnchanged = strings.TrimSpace(have) == strings.TrimSpace(want)
			next = next.with(name, have)
		}
		next = next.with(name, want)

		if !isUnchanged && past.has(name, want) {
			p.reverted = append(p.reverted, name)
		}
	}

	if !slices.Equal(next, past) {
		p.record = next
	}
}

// revertWarnings returns a warning for each secret that has gone back to earlier contents.
func (m *Machine) revertWarnings(d *directory, p *plan) (warnings []string) {
	for _, name := range p.reverted {
		warnings = append(warnings, fmt.Sprintf("%s is back at an earlier version, which had been replaced. "+
			"If %s is outdated, put the newer file there, and run this command again", m.path(name), d.path))
	}
	return warnings
}
