package git

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// harmlessWord matches common words in git, curl and ssh messages that contain a slash but are not
// paths.
var harmlessWord = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^\W*(HTTP/[\d.]+|I/O|Input/output|SSL/TLS|info/refs|and/or)\W*$`)
})

// element matches text that could be an element of a module path.
var element = regexp.MustCompile(`[\w~+-]+(\.[\w~+-]+)*`)

// preamble matches the words that git puts before the cause of a failure.
var preamble = regexp.MustCompile(`^fatal: unable to access '[^']*': `)

// conceal redacts private repository names from git's error output. The logger already hides module
// paths, but not URLs, directories or the names of other repositories, so every word that looks
// like a path is replaced. The original text is logged at debug level.
func (r *remote) conceal(text string) string {
	currentURL := r.urlInUse()
	cause := preamble.ReplaceAllString(text, "")

	if r.source.public != nil {
		return strings.ReplaceAll(strings.ReplaceAll(cause, currentURL, r.name), r.url, r.name)
	}
	if text != "" {
		r.source.clones.config.Log.Debug("git has failed", "repository", r.name, "output", text)
	}

	// A word without a slash can still reveal part of the repository's name, so collect the path
	// elements to look for.
	elems := func(p string) []string { return strings.Split(names.Canonical("/"+p), "/")[1:] }
	nameElems := slices.Concat(elems(r.name)[1:], elems(path.Base(r.url)), elems(path.Base(currentURL)))
	isName := func(e string) bool {
		return slices.Contains(nameElems, elems(e)[0]) || strings.HasSuffix(e, gitSuffix)
	}

	words := strings.Fields(cause)
	for i, word := range words {
		file := strings.Trim(word, `'":,.`)
		ssh := r.source.ssh
		if file == ssh.Key || file == ssh.KnownHosts || harmlessWord().MatchString(word) {
			continue // these words reveal no repository name
		}

		hasSlash := strings.Contains(word, "/") || strings.Contains(strings.ToLower(word), "%2f")
		if hasSlash || slices.ContainsFunc(element.FindAllString(word, -1), isName) {
			words[i] = "(name)"
		}
	}
	return strings.Join(words, " ")
}

// concealDetour strips the details from a "not found" error if the module path led to another
// repository. The client may have no access to that repository, and the error could reveal, for
// example, the module path in its go.mod.
func (m *mod) concealDetour(err error) error {
	if m.readAs == "" || !artifact.IsAbsent(err) {
		return err
	}

	m.repo.clones.config.Log.Debug("a path leads to another repository", "module", m.path, "to", m.readAs, "err", err)
	concealed := fmt.Errorf("%s: %w", m.path, artifact.ErrAbsentElsewhere)
	for _, kept := range []error{artifact.ErrNoZip, artifact.ErrPackageOfParent, artifact.ErrLeftGit} {
		if errors.Is(err, kept) {
			return fmt.Errorf("%w: %w", concealed, kept)
		}
	}
	return concealed
}
