package markdown

import (
	"strings"
	"unicode/utf8"

	"modmirror/mirror/base/textfile"
)

// windows1252 maps the bytes 0x80 to 0x9f to Unicode. In that encoding, every other byte equals its
// code point.
var windows1252 = []rune("€\ufffd‚ƒ„…†‡ˆ‰Š‹Œ\ufffdŽ\ufffd\ufffd‘’“”•–—˜™š›œ\ufffdžŸ")

// Decode decodes UTF-8, UTF-16 or Windows-1252 text, and normalizes its line endings to "\n". It
// never fails, because a page should show as much of a damaged or truncated file as it can.
func Decode(data []byte) string {
	text, isUTF16 := textfile.DecodeUTF16(data)
	if !isUTF16 {
		text = decodeMixed(data)
	}
	return lineEnds.Replace(strings.TrimPrefix(text, "\ufeff"))
}

// decodeMixed decodes UTF-8, and reads each invalid byte as Windows-1252.
func decodeMixed(data []byte) string {
	var text strings.Builder
	for len(data) > 0 {
		c, size := utf8.DecodeRune(data)
		if c == utf8.RuneError && size == 1 {
			c = rune(data[0])
			if c < 0xa0 {
				c = windows1252[c-0x80]
			}
		}

		text.WriteRune(c)
		data = data[size:]
	}
	return text.String()
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")
