package artifact

import (
	"context"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// redactions lists the details of the internal network and machine that errors can reveal, and their
// replacements.
var redactions = []struct {
	pattern *regexp.Regexp
	instead string
}{
	// URLs. The schemes are listed, because one sum in 4096 begins with "h1://" and is not a URL.
	{regexp.MustCompile(`(?i)(https?|file|ftps?|wss?|ssh|git|svn|hg|bzr|socks[45]?[ah]?|unix|tcp|udp|tls)://[^\s"]*[^\s":;,.]`), "the upstream"},
	{regexp.MustCompile(`\[[0-9a-fA-F:.]*:[0-9a-fA-F:.]*(%[^\]\s]+)?\](:\d+)?` + // IPv6
		`|\b\d{1,3}(\.\d{1,3}){3}(:\d+)?\b` + // IPv4
		`|\b(localhost|[a-zA-Z0-9-]+(\.[a-zA-Z0-9-]+)+):\d{1,5}\b`), "(address)"},
	{regexp.MustCompile(`\blookup \S+( on \(address\))?:`), "lookup:"}, // the host name in a net.DNSError
	// File names in fs.PathError and os.LinkError. The name of the operation distinguishes them
	// from a request's path.
	{regexp.MustCompile(`\b([a-z]*(?:open|read|write|stat|sync|link|name|mkdir|remove|close|seek|truncate|lock|chmod)[a-z]*) /[^\s":]+( /[^\s":]+)?`), "$1 (file)"},
	{regexp.MustCompile(`(the upstream: ){2,}`), "the upstream: "},
	// Strip trailing phrases such as ": unavailable", which only repeat the HTTP status.
	{regexp.MustCompile(`(: (` + strings.Join([]string{fs.ErrNotExist.Error(), ErrUnavailable.Error(), ErrMalformed.Error(), ErrPolicy.Error(),
		context.DeadlineExceeded.Error(), "bad request"}, "|") + `))+$`), ""},
}

// PublicText returns the text of err for a client: one printable line of at most limit bytes. It
// omits internal URLs, addresses and file names, and words that repeat the HTTP status.
func PublicText(err error, limit int) string {
	s := strings.Map(func(r rune) rune {
		if r == '\n' || r == '\t' || r == '\r' {
			return ' '
		}
		if r == utf8.RuneError || !unicode.IsGraphic(r) {
			return -1
		}
		return r
	}, Truncate(err.Error(), 4*limit))

	for _, h := range redactions {
		s = h.pattern.ReplaceAllString(s, h.instead)
	}
	return Truncate(s, limit)
}

// MaxPlainText bounds the result of [PlainText], in bytes.
const MaxPlainText = 1 << 10

// PlainText makes an untrusted text safe for one line of a terminal.
func PlainText(s string) string {
	return Truncate(strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, s), MaxPlainText)
}

// Truncate returns at most n bytes of s, without splitting a character.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	n -= len("…")
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n] + "…"
}

// Count returns a number with its noun, such as "1 node", "2 nodes" or "3 entries".
func Count[N int | int64 | uint64](n N, noun string) string {
	switch stem, isRY := strings.CutSuffix(noun, "ry"); {
	case n == 1:
		return "1 " + noun
	case isRY:
		return fmt.Sprintf("%d %sries", n, stem)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// PlainLine is like [PlainText], but first joins multiple lines with spaces.
func PlainLine(s string) string { return PlainText(strings.Join(strings.Fields(s), " ")) }
