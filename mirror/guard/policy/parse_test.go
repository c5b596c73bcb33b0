package policy

import (
	"strings"
	"testing"
)

// Text from a web page has no-break spaces, which look like spaces.
func TestNoBreakSpaceIsNamed(t *testing.T) {
	const want = "line 1: a no-break space"
	_, err := Parse([]byte("contact:\u00a0security\nrules: []\n"))
	if err == nil || !strings.HasPrefix(err.Error(), want) {
		t.Errorf("Parse = %v, want %q", err, want)
	}
}
