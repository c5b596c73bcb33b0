package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"modmirror/mirror/base/retry"
)

// dirSource serves modules from a directory with the GOPROXY layout. It reopens the directory for
// each request, because the volume may have been remounted.
type dirSource struct {
	dir, name  string
	needsFiles bool // treat an empty directory as an unmounted volume
}

func (f *dirSource) String() string { return f.name }

func (*dirSource) hostFor(request) *retry.Host { return nil }

func (*dirSource) silentSince() time.Time { return time.Time{} }

func (*dirSource) close() {}

func (f *dirSource) open(ctx context.Context, q request) (*response, error) {
	name := strings.TrimSuffix(f.name, "/") + q.path
	if ctx.Err() != nil {
		return nil, transportError(ctx, f.name, name, ctx.Err())
	}

	root, err := os.OpenRoot(f.dir)
	if err != nil {
		// A missing directory does not prove that a module is missing.
		return nil, transportError(ctx, f.name, name, err)
	}
	defer root.Close()

	rel := filepath.FromSlash(strings.TrimPrefix(q.path, "/"))
	info, err := root.Stat(rel)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG) {
		if f.needsFiles && isEmpty(root) {
			err = fmt.Errorf("%s is empty: mount it, or put the modules there", f.dir)
			return nil, transportError(ctx, f.name, name, err)
		}
		return nil, &Error{Source: f.name, URL: name, Status: http.StatusNotFound}
	}
	if err != nil {
		return nil, transportError(ctx, f.name, name, err)
	}
	if !info.Mode().IsRegular() {
		return nil, malformedError(f.name, name, "is not a regular file")
	}

	file, err := root.Open(rel)
	if err != nil {
		return nil, transportError(ctx, f.name, name, err)
	}
	if info, err = file.Stat(); err != nil {
		file.Close()
		return nil, transportError(ctx, f.name, name, err)
	}
	return &response{url: name, size: info.Size(), body: file}, nil
}

func isEmpty(root *os.Root) bool {
	d, err := root.Open(".")
	if err != nil {
		return false
	}

	defer d.Close()
	_, err = d.Readdirnames(1)
	return err == io.EOF
}
