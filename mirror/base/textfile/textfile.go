// Package textfile reads and decodes hand-written text files, such as settings and credentials.
// Every text file that a user names goes through [Read].
package textfile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"
)

// Decode converts the contents of a text file to a string. It accepts UTF-8, and also UTF-16, which
// some Windows editors and shells write. An error is worded to follow "filename:". It begins with
// the line number if there is one, and quotes at most one character of the text.
func Decode(data []byte) (string, error) {
	text, isUTF16 := DecodeUTF16(data)
	if !isUTF16 {
		text = string(data)
	} else if len(data)%2 != 0 {
		return "", errors.New(" it is UTF-16, and its last character is truncated")
	}
	text = strings.TrimPrefix(text, "\ufeff")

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

// DecodeUTF16 decodes data as UTF-16, or returns false if data is in another encoding. It
// recognizes UTF-16 by a byte-order mark, or by the zero byte of the first character (YAML 1.2,
// section 5.2). It keeps the mark, and ignores a leftover byte at the end.
//
// The decoder of golang.org/x/text is not used, because it cannot detect UTF-16 without a mark.
func DecodeUTF16(data []byte) (text string, ok bool) {
	var order binary.ByteOrder
	switch {
	case len(data) < 2:
		return "", false
	case data[0] == 0xff && data[1] == 0xfe, data[0] != 0 && data[1] == 0:
		order = binary.LittleEndian
	case data[0] == 0xfe && data[1] == 0xff, data[0] == 0 && data[1] != 0:
		order = binary.BigEndian
	default:
		return "", false
	}

	units := make([]uint16, len(data)/2)
	for i := range units {
		units[i] = order.Uint16(data[2*i:])
	}
	return string(utf16.Decode(units)), true
}
