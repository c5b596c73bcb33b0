package git

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/mod/modfile"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/fairshare"
)

// blob identifies the content of a file in git.
type blob struct {
	hash string
	size int64
}

// findBlob looks up a file in a commit that is already in the clone.
func (r *repo) findBlob(ctx context.Context, commit, name string) (b blob, ok bool, err error) {
	out, err := r.read(ctx, "ls-tree", "-z", "--long", "--full-tree", commit, "--", name)
	head, _, _ := strings.Cut(string(out), "\t") // 100644 blob 8ab6… 123
	f := strings.Fields(head)
	if err != nil || len(f) != 4 || f[1] != "blob" {
		return b, false, err
	}

	size, err := strconv.ParseInt(f[3], 10, 64)
	if err != nil { // git prints a word instead of the size if the object is unreadable
		return b, false, fmt.Errorf("%s: a file has no size: %w: %w", r.name, errDamaged, artifact.ErrUnavailable)
	}
	return blob{f[2], size}, true, nil
}

// readBlob returns the content of a file. The caller must first check that b.size is small enough
// to read into memory.
func (r *repo) readBlob(ctx context.Context, b blob) ([]byte, error) {
	if err := fairshare.Reserve(ctx, b.size); err != nil {
		return nil, answeredError{fmt.Errorf("%s: %w: %w", r.name, err, artifact.ErrUnavailable)}
	}

	out := bytes.NewBuffer(make([]byte, 0, b.size))
	err := r.readTo(ctx, &limitedWriter{w: out, left: b.size}, "cat-file", "blob", b.hash)
	return out.Bytes(), err
}

// modFile is a parsed go.mod. It is immutable, and cached so that the file is read once.
type modFile struct {
	blob      blob
	data      []byte // the file's contents, or nil if they are too large to cache
	declared  string // the module path
	goVersion string
	retract   gomod.Retractions
	// limitErr is set if the file exceeds one of the parser's limits. In that case goVersion and
	// retract are unknown.
	limitErr error
}

// maxDeclared limits the length of the module path in a go.mod. A longer path is treated as
// missing.
const maxDeclared = 4 << 10

// path returns the declared module path. It is "" if f is nil.
func (f *modFile) path() string {
	if f == nil {
		return ""
	}
	return f.declared
}

func (f *modFile) tooLarge() bool { return f.blob.size > artifact.MaxMod }

// bytes estimates the memory used by f.
func (f *modFile) bytes() int {
	if f == nil {
		return 0
	}
	return entryOverhead + len(f.data) + len(f.declared) + len(f.goVersion) + int(f.retract.Size())
}

// modFile returns the named go.mod file from a commit in the clone, or nil if it does not exist.
func (r *repo) modFile(ctx context.Context, commit, name string) (*modFile, error) {
	r.mu.Lock()
	f, seen := r.files[commit+":"+name]
	r.mu.Unlock()
	if seen {
		return f, nil
	}

	b, ok, err := r.findBlob(ctx, commit, name)
	if ok {
		f, err = r.readModFile(ctx, b)
	}
	if err != nil {
		return nil, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.clones.cacheGrowth.Add(int64(r.addFile(commit, name, f)))
	return f, nil
}

func (r *repo) readModFile(ctx context.Context, b blob) (*modFile, error) {
	f := &modFile{blob: b}
	if f.tooLarge() {
		return f, nil
	}

	data, err := r.readBlob(ctx, b)
	if err != nil {
		return nil, err
	}
	if len(data) <= fairshare.LargeSize {
		f.data = data
	}
	if declared := modfile.ModulePath(data); len(declared) <= maxDeclared {
		f.declared = declared
	}

	// Like the go command, treat a malformed go.mod as having no directives.
	parsed, err := gomod.Parse(data)
	switch {
	case err == nil:
		f.goVersion, f.retract = parsed.Go, parsed.Retract
	case errors.Is(err, gomod.ErrTooLarge):
		f.limitErr = err
	}
	return f, nil
}
