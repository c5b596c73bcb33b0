package credential

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"unicode"
)

// netrcEntry is a "machine" or "default" entry in a netrc file. The format is described at
// www.gnu.org/software/inetutils/manual/html_node/The-_002enetrc-file.html.
type netrcEntry struct {
	machine   string
	isDefault bool
	login     Login
	// strayLine is the line number of an unrecognized word directly after the password, which
	// suggests a quoting mistake. It is 0 if there is no such word.
	strayLine int
}

// netrcLogin returns the login from the most specific "machine" entry that matches the source, or
// else from the "default" entry. In a tie, the first entry wins.
func netrcLogin(text, source string, log *slog.Logger) (Login, error) {
	sourceURL := parseMachine(source)
	var best netrcEntry
	bestRank := rankNoMatch
	for _, e := range parseNetrc(text) {
		if rank := e.rank(sourceURL); rank > bestRank && e.login.secret != "" {
			best, bestRank = e, rank
		}
	}

	if bestRank == rankNoMatch {
		return Login{}, fmt.Errorf("it has no password for this host: write `machine %s login USER password PASSWORD`",
			sourceURL.Host)
	}

	if best.strayLine != 0 {
		const advice = `put a password with spaces in straight double quotes, and begin a comment with #`
		beginsWithQuote := strings.IndexAny(best.login.secret, `"'“„‘`) == 0
		if beginsWithQuote {
			return Login{}, fmt.Errorf("line %d: the quotes of the password cannot be read: %s", best.strayLine, advice)
		}
		log.Warn("a word after the password in a netrc file is ignored: "+advice, "line", best.strayLine)
	}

	return best.login, nil
}

// parseMachine parses a host with an optional scheme, port and path, as the go command does.
func parseMachine(s string) *url.URL {
	if !strings.Contains(s, "://") {
		if strings.Count(s, ":") > 1 && !strings.Contains(s, "[") { // IPv6
			s = "[" + s + "]"
		}
		s = "//" + s
	}

	u, err := url.Parse(s)
	if err != nil {
		return &url.URL{}
	}
	return u
}

// The ranks of an entry, from the worst match to the best.
const (
	rankNoMatch = iota
	rankDefault
	rankHost
	rankHostAndPort
)

// rank returns how closely e matches a source. Among the entries for the source's host, a longer
// path ranks higher, and an explicit port breaks a tie.
func (e netrcEntry) rank(source *url.URL) int {
	if e.isDefault {
		return rankDefault
	}

	machine := parseMachine(e.machine)
	dir := strings.TrimRight(machine.Path, "/")
	sameHost := machine.Host != "" && strings.EqualFold(machine.Hostname(), source.Hostname())

	defaultPort := "443"
	if source.Scheme == "http" {
		defaultPort = "80"
	}
	port := cmp.Or(source.Port(), defaultPort)

	pathBonus := 2 * len(dir) // doubled, so that one more character outweighs a matching port
	switch {
	case !sameHost || !strings.HasPrefix(source.Path+"/", dir+"/"):
		return rankNoMatch
	case machine.Port() == "":
		return rankHost + pathBonus
	case machine.Port() == port:
		return rankHostAndPort + pathBonus
	}
	return rankNoMatch
}

// parseNetrc returns the entries of a netrc file. Unknown words are skipped. A "#" begins a comment
// at the start of a line or in place of a keyword, so a password may begin with it.
func parseNetrc(text string) []netrcEntry {
	entries := []netrcEntry{{}} // a dummy entry absorbs any words before the first "machine"
	keyword := ""               // the keyword whose value is the next word
	inMacro := false

	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	for lineIndex, line := range strings.Split(text, "\n") {
		line = strings.TrimSpace(line)
		inMacro = inMacro && line != "" // a macro ends with an empty line
		afterPassword := false

		for atLineStart := true; line != "" && !inMacro; atLineStart = false {
			if line[0] == '#' && (atLineStart || keyword == "") {
				break
			}

			var word string
			word, line = cutWord(line)
			entry := &entries[len(entries)-1]
			if keyword != "" {
				entry.set(keyword, word)
				afterPassword = keyword == "password"
				keyword = ""
				continue
			}

			word = strings.ToLower(word)
			switch word {
			case "machine":
				entries = append(entries, netrcEntry{})
				keyword = word
			case "default":
				entries = append(entries, netrcEntry{isDefault: true})
			case "login", "user", "username", "password", "account", "port", "protocol":
				keyword = word
			case "macdef":
				inMacro = true
			default:
				if afterPassword {
					entry.strayLine = lineIndex + 1
				}
			}
			afterPassword = false
		}
	}

	return entries
}

func (e *netrcEntry) set(keyword, value string) {
	switch keyword {
	case "machine":
		e.machine = value
	case "login":
		e.login.user = value
	case "user", "username":
		e.login.user = cmp.Or(e.login.user, value)
	case "password":
		e.login.secret = value
	}
}

// cutWord returns the first word of a line, and the rest without leading space. As in curl, a word
// may be double-quoted, with backslash escapes. Quotes that do not enclose a whole word are
// ordinary characters, as they are for the go command.
func cutWord(line string) (word, rest string) {
	if word, rest, ok := cutQuoted(line); ok {
		if next := strings.TrimLeftFunc(rest, unicode.IsSpace); next != rest || rest == "" {
			return word, next
		}
	}
	if i := strings.IndexFunc(line, unicode.IsSpace); i >= 0 {
		return line[:i], strings.TrimLeftFunc(line[i:], unicode.IsSpace)
	}
	return line, ""
}

var netrcEscapes = map[byte]byte{'n': '\n', 'r': '\r', 't': '\t'}

// cutQuoted unquotes the double-quoted string at the start of line, and returns it along with the
// rest of the line. ok is false if there is no such string.
func cutQuoted(line string) (word, rest string, ok bool) {
	if !strings.HasPrefix(line, `"`) {
		return "", "", false
	}

	var b []byte
	for i := 1; i < len(line); i++ {
		c := line[i]
		switch {
		case c == '"':
			return string(b), line[i+1:], true
		case c == '\\' && i+1 < len(line):
			i++
			b = append(b, cmp.Or(netrcEscapes[line[i]], line[i]))
		default:
			b = append(b, c)
		}
	}
	return "", "", false
}
