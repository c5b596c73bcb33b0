package artifact

import (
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
