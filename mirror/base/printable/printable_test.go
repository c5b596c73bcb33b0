package printable

import (
	"strings"
	"testing"
)

// A peer's text cannot move the cursor of an operator's terminal, or add lines.
func TestText(t *testing.T) {
	if got, want := Text("ok\x1b[2J\n! fine é"), "ok?[2J?! fine é"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	if n := len(Text(strings.Repeat("x", 1<<20))); n > MaxText {
		t.Errorf("%d bytes", n)
	}
}
