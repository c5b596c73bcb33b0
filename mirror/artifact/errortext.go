package artifact

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"modmirror/mirror/base/printable"
)

// These regular expressions match the parts of an error message that clients should not see.
const (
	// urlPattern accepts only known schemes. Otherwise it would also match a go.sum hash that
	// happens to begin with "h1://", as one in 4096 does.
	urlPattern = `(?i)(https?|file|ftps?|wss?|ssh|git|svn|hg|bzr|socks[45]?[ah]?|unix|tcp|udp|tls)` +
		`://[^\s"]*[^\s":;,.]`

	ipv6Pattern     = `\[[0-9a-fA-F:.]*:[0-9a-fA-F:.]*(%[^\]\s]+)?\](:\d+)?`
	ipv4Pattern     = `\b\d{1,3}(\.\d{1,3}){3}(:\d+)?\b`
	hostPortPattern = `\b(localhost|[a-zA-Z0-9-]+(\.[a-zA-Z0-9-]+)+):\d{1,5}\b`

	// dnsLookupPattern matches the host name in a net.DNSError, after the address of the DNS server
	// has been redacted.
	dnsLookupPattern = `\blookup \S+( on \(address\))?:`

	// dialPattern matches the words before the cause of a failed connection, after redaction.
	dialPattern = `dial tcp[46]?( \(address\))?: (connect: |lookup: )?`

	// filePattern matches the file names in an fs.PathError or os.LinkError. It requires a
	// preceding operation, such as "open", so that it does not match the path of an HTTP request.
	filePattern = `\b([a-z]*(?:open|read|write|stat|sync|link|name|mkdir|remove|close|seek|truncate|lock|chmod)` +
		`[a-z]*) /[^\s":]+( /[^\s":]+)?`
)

// statusPhrases are stripped from the end of a message, because they only repeat the HTTP status.
var statusPhrases = []string{
	fs.ErrNotExist.Error(),
	ErrUnavailable.Error(),
	ErrMalformed.Error(),
	ErrPolicy.Error(),
	context.DeadlineExceeded.Error(),
	"bad request",
}

var (
	anyURL   = regexp.MustCompile(urlPattern)
	hostPort = regexp.MustCompile(hostPortPattern)
	// fileWithNumber matches the results of hostPort that name a file, such as go.mod:5 and
	// app.log.10:20. No host name ends in a number.
	fileWithNumber = regexp.MustCompile(`^go\.(mod|sum|work):|[a-zA-Z].*\.\d+:`)

	// ipAddress matches an IP address, or the start of a module path or pattern that begins with one.
	ipAddress = regexp.MustCompile(`(^|[\s"(])\d{1,3}(\.\d{1,3}){3}/[a-zA-Z*]|` + ipv6Pattern + "|" + ipv4Pattern)
)

// hideAddresses replaces the URLs and network addresses in s. A URL may be that of a module proxy, a
// git host or a checksum database.
func hideAddresses(s string) string {
	s = anyURL.ReplaceAllString(s, "the source")
	s = hostPort.ReplaceAllStringFunc(s, func(match string) string {
		if fileWithNumber.MatchString(match) {
			return match
		}
		return "(address)"
	})
	return ipAddress.ReplaceAllStringFunc(s, func(match string) string {
		if isModulePath := match[0] != '[' && strings.Contains(match, "/"); isModulePath {
			return match
		}
		return "(address)"
	})
}

// redactions are applied in order after hideAddresses, to hide further details of the internal
// network and the machine.
var redactions = []struct {
	pattern     *regexp.Regexp
	replacement string
}{
	{regexp.MustCompile(dnsLookupPattern), "lookup:"},
	{regexp.MustCompile(filePattern), "$1 (file)"},
	{regexp.MustCompile(`(the source: ){2,}`), "the source: "},
	{regexp.MustCompile(`(the source: )?(Get "the source"|the source): ` + dialPattern),
		"cannot connect to the source: "},
	{regexp.MustCompile(`the source: (cannot connect to the source)`), "$1"}, // the source is a mirror
	{regexp.MustCompile(dialPattern), "cannot connect: "},
	{classWords, "$2"},
	{regexp.MustCompile(`(: (` + strings.Join(statusPhrases, "|") + `))+$`), ""},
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
	}, printable.Truncate(err.Error(), 4*limit))

	s = hideAddresses(s)
	for _, r := range redactions {
		s = r.pattern.ReplaceAllString(s, r.replacement)
	}
	return printable.Truncate(s, limit)
}

// Explain returns a node's error as an operator should read it: one sentence and an action, chosen
// by its class. The result still matches err. Other classes come with their own advice.
func Explain(err error) error {
	sentence := classWords.ReplaceAllString(err.Error(), "$2")
	switch {
	case errors.Is(err, ErrNoQuorum):
		// The outermost error says what did not happen. The others only lead to the missing quorum.
		consequence, _, _ := strings.Cut(sentence, ": ")
		return WithText(err, consequence+": the cluster has no quorum; "+
			"start or reconnect the nodes that modmirror cluster status lists as unreachable")
	case errors.Is(err, ErrNoSpace):
		return WithText(err, sentence+"; make room on the node's disk")
	case IsOutage(err):
		return WithText(err, sentence+"; see modmirror status")
	}
	return err
}

// classWords matches the words that wrapping [ErrUnavailable] adds to a message.
var classWords = regexp.MustCompile(`(: ` + ErrUnavailable.Error() + `)+(: |$)`)

// WithText returns an error that matches err, but has another message.
func WithText(err error, text string) error { return &classError{text: text, class: err} }

// WithoutClass returns a message without the words that wrapping one of the classes added to it.
// It is for output that shows the class in another way.
func WithoutClass(message string, classes ...error) string {
	for _, class := range classes {
		message = strings.TrimPrefix(message, class.Error()+": ")
		message = strings.TrimSuffix(message, ": "+class.Error())
	}
	return message
}

// quote truncates and quotes an untrusted name for use in an error message.
func quote(s string) string {
	if len(s) > 200 {
		return fmt.Sprintf("%+q…", s[:200])
	}
	return fmt.Sprintf("%+q", s)
}
