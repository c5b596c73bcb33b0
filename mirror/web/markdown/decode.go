package markdown

import (
	"strings"

	"modmirror/mirror/base/textfile"
)

// Decode returns a file as valid UTF-8, with "\n" as its line ending. It never fails, because a page
// should show as much of a damaged or truncated file as it can.
func Decode(data []byte) string {
	return lineEnds.Replace(strings.ToValidUTF8(textfile.ToUTF8(data), "\ufffd"))
}

var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n")
