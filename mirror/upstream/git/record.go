package git

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"slices"

	"golang.org/x/mod/module"
	modzip "golang.org/x/mod/zip"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/lfs"
)

// Record is what the cluster knows about the zip of a private version.
type Record struct {
	ZipSum string // the h1; "" if the version is new
	HadZip bool   // the zip is stored, or once was
}

// awaitsZip reports whether a version was recorded without its zip, and may still get one.
func (r Record) awaitsZip() bool {
	return r.ZipSum != "" && r.ZipSum != artifact.NoZipSum && !r.HadZip
}

// ErrMovedBeforeZip is no failed verification. An author may well move a tag that no build could use.
var ErrMovedBeforeZip = answeredError{artifact.WithText(artifact.ErrBadVersion,
	"it was recorded before its zip could be made, as for a missing Git LFS file, and its tag now has other files; "+
		"a version never changes, so its author must release a new version")}

// record returns the record of a version. It is zero for a public one.
func (m *mod) record(ctx context.Context, rev *revision) (Record, error) {
	if m.repo.source.public != nil {
		return Record{}, nil
	}

	mv := module.Version{Path: m.path, Version: rev.info.Version}
	record, err := m.repo.clones.config.Record(ctx, mv)
	if err != nil {
		return Record{}, fmt.Errorf("read the record of %s: %v: %w", mv, err, artifact.ErrUnavailable)
	}
	return record, nil
}

// hash returns the h1 of a version's zip, in which the given pointers are replaced by their content.
// That needs no download: an h1 covers only the SHA-256 of each file, which is the OID of its object.
func (m *mod) hash(rev *revision, list files, pointers map[string]lfs.Pointer) (string, error) {
	names, err := m.validNames(rev, list)
	if err != nil {
		return "", err
	}

	summary, byName := sha256.New(), list.byName()
	for _, name := range slices.Sorted(slices.Values(names)) {
		var digest string
		if pointer, ok := pointers[name]; ok {
			digest = pointer.ContentDigest()
		} else if digest, err = digestOf(byName[name]); err != nil {
			return "", fmt.Errorf("%s: %v: %w", m.repo.name, err, artifact.ErrUnavailable)
		}
		fmt.Fprintf(summary, "%s  %s@%s/%s\n", digest, m.path, rev.info.Version, name)
	}
	return "h1:" + base64.StdEncoding.EncodeToString(summary.Sum(nil)), nil
}

// digestOf returns the SHA-256 of a file, in hexadecimal.
func digestOf(f modzip.File) (string, error) {
	r, err := f.Open()
	if err != nil {
		return "", err
	}
	defer r.Close()

	hash := sha256.New()
	_, err = io.Copy(hash, r)
	return fmt.Sprintf("%x", hash.Sum(nil)), err
}
