// Package textfile reads and decodes hand-written text files, such as settings and credentials.
// Every text file that a user names goes through [Read].
package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"unicode"
	"unicode/utf8"

	encoding "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// NewReader returns the text of r without its byte-order mark. It converts UTF-16, which some Windows
// editors and shells write with a mark, to UTF-8. All other bytes pass unchanged.
func NewReader(r io.Reader) io.Reader {
	return transform.NewReader(r, encoding.BOMOverride(transform.Nop))
}

// ToUTF8 is like [NewReader], for text in memory.
func ToUTF8(data []byte) string {
	var text strings.Builder
	_, _ = io.Copy(&text, NewReader(bytes.NewReader(data))) // damaged UTF-16 yields U+FFFD, not an error
	return text.String()
}

// IsUTF16 reports whether data begins with the byte-order mark of UTF-16.
func IsUTF16(data []byte) bool {
	return bytes.HasPrefix(data, []byte("\xff\xfe")) || bytes.HasPrefix(data, []byte("\xfe\xff"))
}

var errEncoding = errors.New("the text is in UTF-32, or in UTF-16 without a byte-order mark; save the file as UTF-8")

// CheckEncoding returns an error if a file that begins with start is in an encoding in which not even
// ASCII can be read. Four bytes are enough.
func CheckEncoding(start []byte) error {
	text := ToUTF8(start[:min(len(start), 4)])
	if strings.Contains(text[:min(len(text), 2)], "\x00") {
		return errEncoding
	}
	return nil
}

// Decode converts the contents of a text file to a string, like [ToUTF8], and checks that it is text.
// An error is worded to follow "filename:". It begins with the line number if there is one, and
// quotes at most one character of the text.
func Decode(data []byte) (string, error) {
	if err := CheckEncoding(data); err != nil {
		return "", fmt.Errorf("1: %w", err)
	}
	if IsUTF16(data) && len(data)%2 != 0 {
		return "", errors.New(" it is UTF-16, and its last character is truncated")
	}

	text := ToUTF8(data)
	for i, line := 0, 1; i < len(text); {
		r, n := utf8.DecodeRuneInString(text[i:])
		if r == utf8.RuneError && n == 1 {
			return "", fmt.Errorf("%d: the byte 0x%02X is not UTF-8; save the file as UTF-8", line, text[i])
		}
		if unicode.IsControl(r) && !strings.ContainsRune("\t\r\n\u0085", r) {
			return "", fmt.Errorf("%d: there is a control character, %U", line, r)
		}

		if r == '\n' {
			line++
		}
		i += n
	}

	return text, nil
}
