package stored

import (
	"bytes"
	"cmp"
	"net/http"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/fetch/choose"
)

// Notices are the deprecation and the retractions that the author of a module has declared
// (go.dev/ref/mod#go-mod-file-retract).
type Notices struct {
	Deprecated string // the deprecation message; empty if the module is not deprecated

	hasGoMod  bool // the module has a real go.mod, not a synthesized one
	retracted gomod.Retractions
	reasons   []retraction
}

type retraction struct {
	modfile.VersionInterval
	reason string
}

// Retraction reports whether a version is retracted, with the author's reason if there is one.
func (n *Notices) Retraction(version string) (reason string, ok bool) {
	if !n.retracted.Contains(version) {
		return "", false
	}

	for _, r := range n.reasons {
		if semver.Compare(r.Low, version) <= 0 && semver.Compare(version, r.High) <= 0 {
			return r.reason, true
		}
	}
	return "", true
}

// Retraction returns the reason why v is retracted, or "" if it is not.
func (v *Version) Retraction() string {
	reason, ok := v.Notices.Retraction(v.Module.Version)
	if !ok {
		return ""
	}
	return cmp.Or(reason, "The author gave no reason.")
}

// noticesOf returns the notices of a module, from the go.mod files that from names. Mostly, that is
// the one of the manifest that the caller has read already.
func (s *Modules) noticesOf(r *http.Request, path string, from choose.PageVersions, known artifact.Manifest) *Notices {
	n := *s.noticesIn(r, module.Version{Path: path, Version: from.Retracting}, known)
	if from.Deprecating != from.Retracting {
		n.Deprecated = s.noticesIn(r, module.Version{Path: path, Version: from.Deprecating}, known).Deprecated
	}
	return &n
}

// noticesIn returns the deprecation and retractions in the go.mod of mv, and caches them under that
// file's digest. If mv has no version, or the file cannot be read, the result is empty.
func (s *Modules) noticesIn(r *http.Request, mv module.Version, known artifact.Manifest) *Notices {
	if mv.Version == "" {
		return new(Notices)
	}

	goMod := known.Mod.Digest
	if known.Module != mv {
		status, err := s.Status(r, mv)
		if err != nil {
			return new(Notices)
		}
		goMod = status.Mod.Digest
	}
	if n, ok := s.notices.Get(goMod); ok {
		return n
	}

	data, err := s.GoMod(r, mv)
	if err != nil {
		return new(Notices)
	}

	n := parseNotices(data)
	size := int64(256+len(n.Deprecated)+len(n.reasons)*(maxMessage+128)) + n.retracted.Size()
	const noExpiry = 0
	s.notices.Put(goMod, n, size, noExpiry)
	return n
}

// Deprecation and retraction messages are comments, which we parse with package modfile. That
// package needs 250 times the file's size in memory, and copies a block's comment for each line in
// the block. So we extract messages only from files within these limits.
const (
	maxParsedBytes = 128 << 10 // maximum size of the go.mod, in bytes
	// maxCopiedBytes limits the total size of the comments multiplied by the number of lines,
	// which is the most that modfile could copy.
	maxCopiedBytes = 32 << 20
	maxMessage     = 500 // messages are truncated to this many bytes
)

func parseNotices(data []byte) *Notices {
	f, err := gomod.Parse(data)
	if err != nil {
		return new(Notices)
	}

	lines := bytes.Count(data, []byte("\n"))
	n := &Notices{
		retracted: f.Retract,
		hasGoMod:  lines > 1, // a synthesized go.mod consists of the module line alone
	}
	mayHaveMessages := len(f.Retract) > 0 || bytes.Contains(data, []byte("Deprecated:"))
	if len(data) > maxParsedBytes || !mayHaveMessages {
		return n
	}

	short, err := gomod.Shorten("go.mod", data)
	if err != nil {
		return n
	}
	commentBytes := len(data) - len(short)
	if commentBytes*lines > maxCopiedBytes {
		return n
	}

	full, err := modfile.ParseLax("go.mod", data, nil)
	if err != nil {
		return n
	}

	message := func(s string) string { return strings.Clone(printable.Truncate(s, maxMessage)) }
	if full.Module != nil {
		n.Deprecated = message(full.Module.Deprecated)
	}
	for _, r := range full.Retract {
		if r.Rationale != "" {
			n.reasons = append(n.reasons, retraction{r.VersionInterval, message(r.Rationale)})
		}
	}
	return n
}
