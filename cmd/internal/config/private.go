package config

import (
	"cmp"
	"crypto/sha256"
	"encoding/csv"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/upstream"
	"modmirror/mirror/upstream/git"
)

// privateEntry is one entry of the setting "private": a pattern, its source and its credential.
type privateEntry struct {
	private.Entry
	upstream string // URL of a module proxy, if any
	// git is the repository's URL. If both git and upstream are empty, the repository is discovered
	// in the same way as by "go get".
	git        string
	directory  string // subdirectory of the repository that contains the modules
	plainHTTP  bool
	credential credential.Files
	ssh        git.SSH
	app        struct{ ID, Key string } // credentials for authenticating as a GitHub App
	old        oldProxy
	line       int // line in the configuration file; 0 for a plain pattern
	// typed is the pattern as the operator wrote it. It is set only if [readPattern] had to correct
	// it.
	typed string
}

// oldProxy is a module proxy that is tried first for a private module, before falling back to its
// git repository.
type oldProxy struct {
	url        string // empty if there is no such proxy
	credential credential.Files
}

// read parses a YAML value that is either a URL, or a mapping with a URL and a credential.
func (o *oldProxy) read(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		return textTo(&o.url)(n)
	}

	c := &o.credential
	keys := fields{"url": textTo(&o.url), "token-file": pathTo(&c.Token), "user": textTo(&c.User),
		"password-file": pathTo(&c.Password), "netrc-file": pathTo(&c.Netrc)}
	switch err := keys.read("private: old-proxy", n); {
	case err != nil:
		return err
	case o.url == "":
		return errors.New("add its url")
	case countSet(c.Token, c.Password, c.Netrc) > 1:
		return errors.New("there are two credentials: keep only one of token-file, password-file and netrc-file")
	case (c.User != "") != (c.Password != ""):
		return errors.New("user and password-file belong together")
	}
	return nil
}

func countSet(values ...string) int {
	return len(slices.DeleteFunc(values, func(v string) bool { return v == "" }))
}

// Private is the value of the setting "private". An entry is either a plain pattern, whose modules
// the mirror refuses to serve, or a YAML mapping that also says where to fetch them.
type Private []privateEntry

func plainEntries(patterns ...string) (p Private) {
	for _, match := range patterns {
		p = append(p, privateEntry{Entry: private.Entry{Match: match}})
	}
	return p
}

// Set adds patterns that are separated by commas.
func (p *Private) Set(s string) error {
	s = joinLines(s)
	if s == "" {
		return nil
	}
	patterns, err := csv.NewReader(strings.NewReader(s)).Read()
	*p = append(*p, plainEntries(patterns...)...)
	return err
}

// Type implements [pflag.Value].
func (p *Private) Type() string { return "patterns" }

// String returns the patterns.
func (p *Private) String() string {
	var patterns []string
	for _, e := range *p {
		patterns = append(patterns, e.Match)
	}
	return strings.Join(patterns, ",")
}

// SetNode implements [nodeValue].
func (p *Private) SetNode(list *yaml.Node) error {
	if list.Kind != yaml.SequenceNode {
		return errorAt(list,
			"private: expected a list: begin each entry with a dash, such as `- match: git.example.com`")
	}

	*p = nil
	for _, n := range list.Content {
		// If a no-break space follows "match:", YAML parses the entry as a string instead of a
		// mapping. Do not mistake that string for a pattern.
		isBrokenEntry := strings.HasPrefix(n.Value, "match:\u00a0")
		switch {
		case n.Kind == yaml.ScalarNode && n.Tag != nullTag && !isBrokenEntry:
			*p = append(*p, plainEntries(strings.Split(joinLines(n.Value), ",")...)...)
		case n.Kind == yaml.MappingNode:
			e := privateEntry{line: n.Line}
			if err := e.read(n); err != nil {
				return err
			}
			*p = append(*p, e)
		default:
			return errorAt(n, "private: expected patterns, or entries such as `match: git.example.com`")
		}
	}
	return nil
}

func (e *privateEntry) read(n *yaml.Node) error {
	var reader string
	keys := fields{
		"match":         textTo(&e.Match),
		"public":        boolTo(&e.Public),
		"read":          textTo(&reader),
		"upstream":      textTo(&e.upstream),
		"git":           textTo(&e.git),
		"old-proxy":     e.old.read,
		"directory":     textTo(&e.directory),
		"plain-http":    boolTo(&e.plainHTTP),
		"token-file":    pathTo(&e.credential.Token),
		"user":          textTo(&e.credential.User),
		"password-file": pathTo(&e.credential.Password),
		"netrc-file":    pathTo(&e.credential.Netrc),

		"github-app": func(n *yaml.Node) error {
			return fields{"id": textTo(&e.app.ID), "key-file": pathTo(&e.app.Key)}.read("private: github-app", n)
		},
		"ssh-key-file":     pathTo(&e.ssh.Key),
		"known-hosts-file": pathTo(&e.ssh.KnownHosts),
	}
	if err := keys.read("private", n); err != nil {
		return err
	}

	reader = strings.ToLower(reader)
	e.Served = !e.Public
	e.Anyone = reader == "anyone"
	e.Git = e.Served && e.upstream == ""
	e.Pages = e.Git && e.git == ""
	_ = e.readMatch() // Validate reports the error

	if reason := e.mistake(reader); reason != "" {
		return errorAt(n, "private: %s: %s", cmp.Or(e.Match, "an entry"), reason)
	}
	return nil
}

// mistake describes an error in the keys of an entry and how to correct it, or returns "".
func (e *privateEntry) mistake(reader string) string {
	files := countSet(e.credential.Token, e.credential.Password, e.credential.Netrc, e.ssh.Key, e.app.Key)
	hasSource := e.upstream != "" || e.git != ""
	hasCredential := files > 0 || e.credential.User != ""

	switch {
	case e.Match == "":
		return "add the pattern of its modules, such as `match: git.example.com`"
	case e.git == "" && e.directory != "":
		return "directory needs the URL of the repository: add git"
	case e.plainHTTP && !strings.HasPrefix(e.git, "http://"):
		return "plain-http needs `git:` with an http:// URL: add that, or leave plain-http out"
	case e.Public && (hasSource || hasCredential):
		return "public modules come from --upstream: leave out upstream, git and the credential, or `public: true`"
	case e.old.url != "" && (e.Public || e.upstream != ""):
		return "old-proxy is asked before git, so it needs an entry with git repositories: leave out upstream and public"
	case e.Public && reader != "":
		return "public modules need no login: leave out read"
	case e.Public:
		return ""
	case e.upstream != "" && e.git != "":
		return "there are two sources: leave out upstream or git; to ask the proxy before git, write old-proxy for upstream"
	case reader != "" && reader != "anyone":
		return fmt.Sprintf("read: %q: write `read: anyone`, or leave it out to demand a login", reader)
	case files > 1:
		return "there are two credentials: keep only one of token-file, password-file, netrc-file, ssh-key-file and github-app"
	case (e.credential.User != "") != (e.credential.Password != ""):
		return "user and password-file belong together"
	case (e.app.ID != "") != (e.app.Key != ""):
		return "github-app needs both id and key-file"
	case e.upstream != "" && e.app.ID != "":
		return "a module proxy cannot use a GitHub App: leave out github-app"
	case e.upstream != "" && e.ssh != git.SSH{}:
		return "a module proxy does not use ssh: leave out ssh-key-file and known-hosts-file"
	case e.upstream != "":
		return ""
	}

	rule, err := git.ParseRule(strings.TrimSuffix(e.Match, "/"), e.git)
	if err == nil {
		_, err = rule.In(e.directory)
	}
	if err != nil {
		return err.Error()
	}
	return ""
}

// Equal reports whether p and o have the same entries, in the same order.
func (p Private) Equal(o Private) bool {
	return slices.EqualFunc(p, o, func(a, b privateEntry) bool {
		a.line, a.typed = b.line, b.typed
		return a == b
	})
}

// Only returns only the entries whose pattern equals match.
func (p Private) Only(match string) Private {
	return slices.DeleteFunc(slices.Clone(p), func(e privateEntry) bool { return e.Match != match })
}

// Open opens the source from which each entry's modules are fetched. It skips entries that have no
// source.
func (p Private) Open(c upstream.Config) (sources []*upstream.Private, err error) {
	return p.OpenWith(c, sync.OnceValues(func() (*git.Clones, error) { return git.Open(c.Git) }))
}

// OpenWith is like Open, but gets the shared git clones from the given function. It calls that
// function only for entries that use git.
func (p Private) OpenWith(c upstream.Config,
	clones func() (*git.Clones, error)) (sources []*upstream.Private, err error) {
	for _, e := range p {
		if !e.Served || e.Public {
			continue
		}
		s, err := e.open(c, clones)
		if err != nil {
			for _, s := range sources {
				s.Discard()
			}
			return nil, Errorf("private: %s%s: %v", e.Match, e.lineNote(), err)
		}
		sources = append(sources, s)
	}
	return sources, nil
}

func (e privateEntry) open(c upstream.Config, clones func() (*git.Clones, error)) (*upstream.Private, error) {
	if e.upstream != "" {
		return upstream.OpenPrivate(e.Match, e.upstream, e.credential, c)
	}

	shared, err := clones()
	if err != nil {
		return nil, err
	}
	s, err := upstream.OpenGit(upstream.Repositories{Match: e.Match, URL: e.git,
		Login: e.credential, App: e.app, SSH: e.ssh, Dir: e.directory, PlainHTTP: e.plainHTTP}, shared, c)
	if err != nil || e.old.url == "" {
		return s, err
	}

	if err := s.AddOldProxy(e.old.url, e.old.credential, c); err != nil {
		s.Discard()
		return nil, err
	}
	return s, nil
}

// Validate normalizes the patterns. A pattern that can never match is an error, because the module
// names that it should protect would reach the upstream. Only plain patterns may be repeated.
func (p Private) Validate() error {
	first := map[string]privateEntry{}
	served := 0 // total length of the patterns whose modules are served
	for i := range p {
		e := &p[i]
		if err := e.readMatch(); err != nil {
			return Errorf("--private: pattern %v%s", err, e.lineNote())
		}

		key := strings.ToLower(e.Match)
		if other, twice := first[key]; twice && (e.line > 0 || other.line > 0) {
			return Errorf("--private: the pattern %q appears twice%s%s: leave one out",
				e.Match, other.lineNote(), e.lineNote())
		}
		first[key] = *e
		if e.Served {
			served += len(e.Match)
		}
	}

	if served > maxServed {
		return Errorf("--private: the patterns of the entries with a source have %d bytes, more than %d: name fewer, shorter ones",
			served, maxServed)
	}
	return nil
}

// maxServed limits the total length in bytes of the patterns whose modules are served. They are
// included in a node's status, which is limited to 64 KiB.
const maxServed = 32 << 10

func (e privateEntry) lineNote() string {
	if e.line == 0 {
		return ""
	}
	return fmt.Sprintf(" (line %d of the configuration file)", e.line)
}

// Modules returns the list of private modules. p must be valid.
func (p Private) Modules() *private.List {
	var entries []private.Entry
	seen := map[string]bool{}
	for _, e := range p {
		if key := strings.ToLower(e.Match); !seen[key] {
			seen[key] = true
			if e.Served {
				e.Source = fmt.Sprintf("%.6x", sha256.Sum256([]byte(e.rights()+e.directory)))
				e.Location = private.NewLocation(e.git, e.directory)
			}
			entries = append(entries, e.Entry)
		}
	}

	l, err := private.New(entries...)
	if err != nil {
		panic(err) // unreachable: Validate rejects everything that private.New does
	}
	return l
}

// Repository returns the module path of the root of a private module's git repository, or "" if the
// module does not come from git.
func (p Private) Repository(match, modulePath string) string {
	for _, e := range p {
		if e.Match == match && e.Served && e.upstream == "" {
			if rule, err := git.ParseRule(e.Match, e.git); err == nil {
				return rule.Repository(modulePath)
			}
		}
	}
	return ""
}

// Patterns returns the sorted patterns in lower case. Those of public entries begin with "!".
func (p Private) Patterns() (all []string) {
	for _, e := range p {
		pattern := strings.ToLower(e.Match)
		if e.Public {
			pattern = "!" + pattern
		}
		all = append(all, pattern)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Rights returns a sorted summary of the entries, which is used to check that two nodes are
// configured alike. It omits credentials, because each node may have its own.
func (p Private) Rights() (all []string) {
	for _, e := range p {
		all = append(all, e.rights())
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// rights formats the entry for [Private.Rights]. The format must not change, because the result is
// compared with that of nodes running earlier releases.
func (e privateEntry) rights() string {
	line := fmt.Sprintln(strings.ToLower(e.Match), e.Public, e.Served, e.Anyone,
		Redact("", e.upstream), Redact("", e.git))
	return line + Redact("", e.old.url)
}

// UsesGit reports whether the modules of the entry come from git repositories.
func (e privateEntry) UsesGit() bool { return e.Served && e.upstream == "" }

// Files returns the paths of all entries' credential files. The result includes an empty string for
// each file that is not configured.
func (p Private) Files() (names []string) {
	for _, e := range p {
		names = append(names, e.credential.Token, e.credential.Password, e.credential.Netrc,
			e.app.Key, e.ssh.Key, e.ssh.KnownHosts,
			e.old.credential.Token, e.old.credential.Password, e.old.credential.Netrc)
	}
	return names
}
