// Package stored gives pages the stored modules that the reader of a request may see.
//
// Every answer has passed the guard, and views are not recorded in the ledger. A view fetches code
// only when an admin reviews a refused version. [Modules.AddDates] and [Modules.Resolve] ask a
// source too, but only about stored modules.
//
// A reader without the right to a path gets the same error whether or not the module exists. The zip
// of a refused version opens only for an admin, with a row in the audit. A removed zip never opens.
//
// Package storedtest, below it, has stored modules for tests.
package stored

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net/http"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
)

// Viewer has the methods of [mirror.Viewer], which tests replace with a fake.
type Viewer interface {
	MayRead(r *http.Request, path string) error
	Shows(r *http.Request, mv module.Version) bool
	Versions(r *http.Request, path string, held bool) ([]string, error)
	Listed(r *http.Request, path string) ([]string, error)
	Status(r *http.Request, mv module.Version) (mirror.Status, error)
	Open(r *http.Request, mv module.Version, k artifact.Kind) (*mirror.Content, error)
	OpenRefused(r *http.Request, mv module.Version) (*mirror.Content, error)
	Fetch(r *http.Request, mv module.Version) (string, error)
}

// Config configures [Modules]. All fields are required.
type Config struct {
	Viewer     Viewer
	Node       Node
	Library    *browse.Library
	Advisories func(module.Version) []Advisory

	// Admin returns the name of the reader for the audit, or "" if the reader is not an admin.
	Admin func(*http.Request) string
	// Audit commits a row of the audit.
	Audit func(ctx context.Context, actor, action, reason string) error
}

// Modules are the stored modules of a node. They are safe for concurrent use.
type Modules struct {
	Viewer
	config  Config
	audited *lru.Cache[string, bool]              // the views that have a recent audit row, by admin and version
	notices *lru.Cache[artifact.Digest, *Notices] // by the digest of the go.mod
	dated   *lru.Cache[module.Version, bool]      // versions whose info was asked for
}

// New returns the Modules of c.
func New(c Config) *Modules {
	return &Modules{
		Viewer:  c.Viewer,
		config:  c,
		audited: lru.New[string, bool](1 << 20),
		notices: lru.New[artifact.Digest, *Notices](4 << 20),
		dated:   lru.New[module.Version, bool](1 << 20),
	}
}

// Sort sorts versions, newest first.
func Sort(versions []string) {
	slices.SortFunc(versions, func(a, b string) int { return -Compare(a, b) })
}

// Compare compares two versions, also if they differ only in their build suffix.
func Compare(a, b string) int { return cmp.Or(semver.Compare(a, b), strings.Compare(a, b)) }

// Find returns a version with its status. It need not be stored: see [Version.IsStored]. The version
// "" means the latest stored one. If there is none, the error matches [io/fs.ErrNotExist].
func (s *Modules) Find(r *http.Request, mv module.Version) (*Version, error) {
	all, err := s.Versions(r, mv.Path, false)
	if err != nil {
		return nil, err
	}
	if err := module.CheckPath(mv.Path); err != nil || mv.Version != "" && !artifact.IsCanonical(mv) {
		return nil, artifact.NotExist("%s is not a valid module or version", mv)
	}

	notices := s.noticesOf(r, mv.Path, all)
	latest, err := s.latest(r, mv.Path, all, notices)
	if err != nil {
		return nil, err
	}
	mv.Version = cmp.Or(mv.Version, latest)
	if mv.Version == "" {
		return nil, artifact.NotExist("no version of %s is stored", mv.Path)
	}

	v := &Version{Latest: latest, Notices: notices}
	return v, s.fill(r, v, mv)
}

// Sibling is Find for another version of the module of v. It is cheaper.
func (s *Modules) Sibling(r *http.Request, v *Version, version string) (*Version, error) {
	other := &Version{Latest: v.Latest, Notices: v.Notices}
	return other, s.fill(r, other, module.Version{Path: v.Module.Path, Version: version})
}

func (s *Modules) fill(r *http.Request, v *Version, mv module.Version) (err error) {
	v.Status, err = s.Status(r, mv)
	if err != nil {
		return err
	}
	v.Advisories = s.config.Advisories(mv)
	return nil
}

const maxSkipped = 50 // refused or retracted versions that latest skips

// latest returns the version that a page shows by default. It prefers one with a zip, and then one
// that is neither refused nor retracted. Like the go command, it avoids +incompatible versions of a
// module that has a go.mod.
func (s *Modules) latest(r *http.Request, path string, all []string, notices *Notices) (string, error) {
	held, err := s.Versions(r, path, true)
	if err != nil || len(all) == 0 {
		return "", err
	}
	if len(held) == 0 {
		held = slices.Clone(all)
	}
	return s.preferred(r, path, held, notices)
}

// preferred chooses among held by the rules of latest. It may overwrite the elements of held.
func (s *Modules) preferred(r *http.Request, path string, held []string, notices *Notices) (string, error) {
	if compatible := withGoMod(held); notices.hasGoMod && len(compatible) > 0 {
		held = compatible
	}

	newest := resolve.Newest(path, held).Version
	for i := 0; i < maxSkipped && len(held) > 0; i++ {
		mv := resolve.Newest(path, held)
		status, err := s.Status(r, mv)
		if err != nil {
			return mv.Version, err
		}

		_, retracted := notices.Retraction(mv.Version)
		if status.Refusal == nil && !retracted {
			return mv.Version, nil
		}
		held = slices.DeleteFunc(held, func(v string) bool { return v == mv.Version })
	}
	return newest, nil
}

// withGoMod returns a copy of versions without the +incompatible ones.
func withGoMod(versions []string) []string {
	return slices.DeleteFunc(slices.Clone(versions), func(v string) bool { return strings.HasSuffix(v, "+incompatible") })
}

// Containing returns the stored versions whose module path is importPath or a prefix of it, longest
// first. With the version "", each is the latest of its module. It skips prefixes that the reader
// may not read, but the reader needs the right to importPath itself.
func (s *Modules) Containing(r *http.Request, importPath, version string) (found []*Version, err error) {
	if err := s.MayRead(r, importPath); err != nil {
		return nil, err
	}

	for p := importPath; p != "."; p = path.Dir(p) {
		v, err := s.Find(r, module.Version{Path: p, Version: version})
		if err == nil && v.IsStored() {
			found = append(found, v)
		} else if mirror.StatusOf(err) >= http.StatusInternalServerError {
			return nil, err
		}
	}
	return found, nil
}

// GoMod returns the stored go.mod of a version. The error may match [gomod.ErrTooLarge].
func (s *Modules) GoMod(r *http.Request, mv module.Version) ([]byte, error) {
	c, err := s.Open(r, mv, artifact.Mod)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	if c.Size > gomod.MaxRead {
		return nil, gomod.ErrTooLarge
	}
	return io.ReadAll(c)
}

// Zip is an open zip. The caller must close it.
type Zip struct {
	*browse.Module
	io.Closer
}

// Zip opens the stored zip of a version. The error for a refused or missing zip is a [layout.Error]
// that links the page with the reason, or with the button that fetches it.
//
// The caller must not hold a turn: Zip waits for one if the zip's directory is not cached, and so
// does later work on the zip.
func (s *Modules) Zip(r *http.Request, mv module.Version, turn browse.Turn) (*Zip, error) {
	c, err := s.Open(r, mv, artifact.Zip)
	if guard.IsRefusal(err) {
		c, err = s.openRefused(r, mv, err)
	}
	if artifact.IsAbsent(err) {
		err = &layout.Error{Status: http.StatusNotFound, Text: "the files of " + mv.String() + " are not stored",
			Link: layout.ModuleURL(mv.Path, mv.Version), Label: "See the module's page", Fetch: mv}
	}
	if err != nil {
		return nil, err
	}

	m, err := s.config.Library.Open(mv, c.Manifest.Zip, c, turn)
	if errors.Is(err, browse.ErrDirectory) {
		err = layout.Errorf(http.StatusUnprocessableEntity,
			"the pages cannot show the zip of %s: %v; download it instead", mv, browse.ErrDirectory)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return &Zip{m, c}, nil
}
