package ledger

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
)

// advisoryID matches ids such as MAL-2026-1, GO-2026-0001 and GHSA-aaaa-bbbb-cccc. No module
// pattern has this form, because a host needs a dot or a wildcard.
var advisoryID = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9]*-[\w:-]+$`)

// IsAdvisoryID reports whether text looks like an advisory ID.
func IsAdvisoryID(text string) bool { return advisoryID.MatchString(text) }

// commitAsVersion matches a commit hash after "@". A hash of digits alone could otherwise be
// mistaken for a major version.
var commitAsVersion = regexp.MustCompile(`@\s*[0-9a-f]{7,40}\s*$`)

// Selector parses q.Match. A pattern that can never match is an error, because an empty result
// would wrongly suggest that no client fetched the version. Where possible, the error suggests a
// correction.
func (q Query) Selector() (names.Selector, error) {
	if len(q.Match) > 1000 {
		return names.Selector{}, errors.New("want a pattern of at most 1000 bytes")
	}

	s, err := names.ParseSelector(q.Match)
	switch {
	case commitAsVersion.MatchString(q.Match):
		return s, errors.New("a commit is not a version; write its tag or pseudo-version, or leave the version out")
	case err != nil && IsAdvisoryID(strings.TrimSpace(q.Match)):
		return s, fmt.Errorf("%.100q can match no module; for an advisory try modmirror affected %[1]q, else '*/*/%[1]s'", q.Match)
	case err != nil:
		if better := suggestPattern(q.Match); better != "" {
			return s, fmt.Errorf("%.100q can match no module; try '%s'", q.Match, better)
		}
		if strings.Count(q.Match, "@") > 1 {
			return s, fmt.Errorf("%.100q has more than one @; all patterns share one range, so query each module separately", q.Match)
		}
	}
	return s, err
}

// suggestPattern returns the valid pattern that text probably means, or "".
func suggestPattern(text string) string {
	text = strings.Trim(text, " \t'\"")
	for _, prefix := range []string{"https://", "http://", "ssh://", "git://", "pkg:golang/", "git@"} {
		text = strings.TrimPrefix(text, prefix)
	}

	path, versions := text, ""
	if i := strings.IndexAny(text, "@ <>="); i >= 0 {
		path = text[:i]
		versions = "@" + strings.TrimPrefix(strings.TrimLeft(text[i:], "@ "), "go")
	}

	path = strings.NewReplacer(":", "/", `\`, "/", "**", "*").Replace(strings.Trim(path, "/"))
	host, _, nested := strings.Cut(path, "/")
	hasHost := strings.ContainsAny(host, ".*?")
	switch {
	case slices.Contains([]string{"stdlib", "std", "toolchain", "go"}, path):
		path = "golang.org/toolchain"
	case !hasHost && nested: // such as "acme/lib"
		path = "*/" + path
	case !hasHost: // such as "lib"
		path = "*/" + path + ",*/*/" + path
	}

	if _, err := names.ParseSelector(path + versions); err != nil {
		return ""
	}
	return path + versions
}

// ParseClient normalizes a client's name or address to the form used in [Row.Client].
func ParseClient(text string) (string, error) {
	text = strings.TrimSpace(text)
	if a, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
		return a.Unmap().WithZone("").String(), nil
	}

	if a, err := netip.ParseAddrPort(text); err == nil {
		return "", fmt.Errorf("the ledger has no ports; try the client %s", a.Addr())
	}
	if _, err := netip.ParsePrefix(text); err == nil || strings.HasSuffix(text, "*") {
		return "", fmt.Errorf("the client %.100q is not one name or address; leave it out to list all clients", text)
	}
	return text, nil
}
