package bucket

import (
	"context"
	"fmt"
	"io"
	"io/fs"

	"modmirror/mirror/artifact"
)

// ReadOnly is a [Store] that rejects every write and delete without contacting the server.
type ReadOnly struct{ Store }

var errReadOnly = fmt.Errorf("this node only reads the bucket: %w: %w", fs.ErrPermission, artifact.ErrUnavailable)

// Put implements [Store].
func (ReadOnly) Put(context.Context, string, io.Reader, int64) error { return errReadOnly }

// Create implements [Store].
func (ReadOnly) Create(context.Context, string, []byte) error { return errReadOnly }

// Delete implements [Store].
func (ReadOnly) Delete(context.Context, string) error { return errReadOnly }
