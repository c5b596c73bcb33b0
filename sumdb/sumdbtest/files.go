package sumdbtest

import (
	"context"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"modmirror/mirror/artifact"
)

// Files is a sumdb.Source that serves recorded responses. Each file in FS is named after the URL
// path of its request, such as "latest" or "tile/8/0/000".
type Files struct {
	FS fs.FS

	mu       sync.Mutex
	replaced map[string][]byte // guarded by mu
}

// Get implements sumdb.Source.
func (f *Files) Get(ctx context.Context, path string, limit int64) ([]byte, error) {
	b, err := f.answer(ctx, path, limit)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", f, err)
	}
	return b, nil
}

func (f *Files) answer(ctx context.Context, path string, limit int64) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	if path == "/supported" {
		return nil, nil
	}

	name := strings.TrimPrefix(path, "/")
	b, ok := f.replaced[name]
	if !ok {
		var err error
		if b, err = fs.ReadFile(f.FS, name); err != nil {
			return nil, err
		}
	}

	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s has more than %d bytes: %w", path, limit, artifact.ErrMalformed)
	}
	return b, ctx.Err()
}

// String describes the source in error messages.
func (f *Files) String() string { return "recorded answers" }

// Replace overrides the response for a path such as "latest" or "tile/8/0/000".
func (f *Files) Replace(name string, b []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replaced == nil {
		f.replaced = make(map[string][]byte)
	}
	f.replaced[name] = b
}
