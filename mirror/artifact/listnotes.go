package artifact

import (
	"bytes"
	"fmt"
	"strings"
)

// ListNotes tell another mirror which of its stored versions to omit from a private module's list.
// The list alone cannot, because a policy or an outage shortens it too. The notes follow the
// versions, in lines that the go command and [ParseList] ignore:
//
//	v1.9.0
//	#untagged v1.8.1 v1.90.0
//	#package false
type ListNotes struct {
	Untagged  []string // the versions whose git tags are gone
	IsPackage bool     // see [ErrPackageOfParent]
}

// String returns the lines to append to a list.
func (n ListNotes) String() string {
	return fmt.Sprintf("#untagged %s\n#package %t\n", strings.Join(n.Untagged, " "), n.IsPackage)
}

// ParseListNotes returns the notes in the list of a module, and whether it has any.
func ParseListNotes(list []byte, path string) (n ListNotes, ok bool) {
	for line := range strings.Lines(string(list)) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), " "); key {
		case "#untagged":
			n.Untagged, ok = ValidTags(strings.Fields(value), path), true
		case "#package":
			n.IsPackage, ok = value == "true", true
		}
	}
	return n, ok
}

// RetractedNote names the versions that a private module's list omits as retracted. The go.mod that
// retracts them is refused, so a follower cannot read it. The note is one more line of the list:
//
//	#retracted v1.1.0 v1.1.1
//
// It is no part of [ListNotes], because edges and bundles have other ways to carry retractions.
type RetractedNote []string

// String returns the line to append to a list, or "" if there are no versions.
func (n RetractedNote) String() string {
	if len(n) == 0 {
		return ""
	}
	return "#retracted " + strings.Join(n, " ") + "\n"
}

// parseRetractedNote returns the sorted versions of that note in the list of a module.
func parseRetractedNote(list []byte, path string) RetractedNote {
	_, rest, ok := bytes.Cut(list, []byte("#retracted "))
	if !ok {
		return nil
	}

	line, _, _ := bytes.Cut(rest, []byte("\n"))
	return ValidTags(strings.Fields(string(line)), path)
}
