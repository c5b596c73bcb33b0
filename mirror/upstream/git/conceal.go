package git

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// harmless matches the usual words of git, curl and ssh that have a slash.
var harmless = regexp.MustCompile(`(?i)^\W*(HTTP/[\d.]+|I/O|Input/output|SSL/TLS|info/refs|and/or)\W*$`)

// element matches what can be an element of a module path.
var element = regexp.MustCompile(`[\w~+-]+(\.[\w~+-]+)*`)

// conceal removes the names of private repositories from the error output of git. The log hides
// module paths, but not URLs, directories and other repositories. So every word with a path is
// replaced. The debug log gets the whole text.
func (r *repo) conceal(text string) string {
	r.mu.Lock()
	at := r.currentURL
	r.mu.Unlock()

	if r.source.public != nil {
		return strings.ReplaceAll(strings.ReplaceAll(text, at, r.name), r.url, r.name)
	}
	if text != "" {
		r.clones.config.Log.Debug("git has failed", "repository", r.name, "output", text)
	}

	// A word without a slash can still be an element of the repository's name.
	elems := func(p string) []string { return strings.Split(names.Canonical("/"+p), "/")[1:] }
	own := slices.Concat(elems(r.name)[1:], elems(path.Base(r.url)), elems(path.Base(at)))
	isName := func(e string) bool {
		return slices.Contains(own, elems(e)[0]) || strings.HasSuffix(e, gitSuffix)
	}

	words := strings.Fields(text)
	for i, word := range words {
		file := strings.Trim(word, `'":,.`)
		switch ssh := r.source.ssh; {
		case file == ssh.Key, file == ssh.KnownHosts, harmless.MatchString(word): // keep it
		case strings.Contains(word, "/"), strings.Contains(strings.ToLower(word), "%2f"),
			slices.ContainsFunc(element.FindAllString(word, -1), isName):
			words[i] = "(name)"
		}
	}
	return strings.Join(words, " ")
}

// concealDetour returns err without facts about another repository that the path leads to, such as
// the module path in its go.mod. The reader may have no right to that repository.
func (m *mod) concealDetour(err error) error {
	if m.readAs == "" || !artifact.IsAbsent(err) {
		return err
	}

	m.repo.clones.config.Log.Debug("a path leads to another repository", "module", m.path, "to", m.readAs, "err", err)
	concealed := fmt.Errorf("%s: %w", m.path, artifact.ErrAbsentElsewhere)
	if artifact.IsNoZip(err) {
		return fmt.Errorf("%w: %w", concealed, artifact.ErrNoZip)
	}
	return concealed
}
