package bounded

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

func TestReadAll(t *testing.T) {
	if data, err := ReadAll(strings.NewReader("abc"), 3); string(data) != "abc" || err != nil {
		t.Errorf("at the limit: %q, %v", data, err)
	}

	long := strings.NewReader("abcdef")
	if data, err := ReadAll(long, 3); data != nil || !IsTooLarge(err) || err.Error() != "more than 3 bytes" {
		t.Errorf("above the limit: %q, %v", data, err)
	}
	if long.Len() != 2 {
		t.Errorf("%d bytes are unread, want 2", long.Len())
	}

	broken := io.MultiReader(strings.NewReader("a"), iotest.ErrReader(io.ErrUnexpectedEOF))
	if data, err := ReadAll(broken, 3); data != nil || err != io.ErrUnexpectedEOF || IsTooLarge(err) {
		t.Errorf("a broken stream: %q, %v", data, err)
	}
}
