package peer

import (
	"strings"
	"testing"
)

func TestOnlyReleasesBeforeThePreviousAreRefused(t *testing.T) {
	self := Hello{Cluster: "A", Node: "self", Role: "voter", Version: "0.14.0", Level: 25}
	for _, tt := range []struct {
		version string
		level   int
		refused bool
	}{
		{"5844b85", 0, true},
		{"0.7.0+6d995ac5", 23, true},
		{"0.12.0+598d0331", 24, true},
		{"0.13.0", 25, false},
		{"0.13.0+66e00743", 25, false},
		{"0.15.0", 26, false},
		{"own-build", 25, false},
	} {
		for _, role := range []string{"voter", ""} { // a node, and a command
			other := Hello{Cluster: "A", Node: "other", Role: role, Version: tt.version, Level: tt.level}
			got := new(Link).checkHellos(other, self, asMember)
			if (got != nil) != tt.refused {
				t.Errorf("%+v: checkHellos() = %v, want a refusal: %v", other, got, tt.refused)
			}
			if got == nil {
				continue
			}

			for _, want := range []string{tt.version, "upgrade to 0.13.0 first", "stop all nodes"} {
				if got.Class != TooOld || !strings.Contains(got.Text, want) {
					t.Errorf("%+v: got %v of class %s, want %q and class %s", other, got, got.Class, want, TooOld)
				}
			}
		}
	}
}
