package lfs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
)

// maxParallel is how many objects of one download arrive at a time.
const maxParallel = 4

// Download collects objects in one file. After a failure, it continues where it ended.
type Download struct {
	file    *os.File
	parts   map[Object]*part
	pending []*part // the parts that are not verified yet

	size int64 // of all parts
	kept atomic.Int64
}

// part is the place of an object in the file.
type part struct {
	Object
	offset     int64
	kept       int64 // how many of its bytes have arrived
	isVerified bool
}

// NewDownload returns the download of objects into an empty file. Duplicates are downloaded once.
func NewDownload(file *os.File, objects []Object) *Download {
	d := &Download{file: file, parts: map[Object]*part{}}
	for _, o := range objects {
		if d.parts[o] != nil {
			continue
		}

		d.parts[o] = &part{Object: o, offset: d.size}
		d.size += o.Size
		if o.Size > 0 { // git-lfs requests no empty object
			d.pending = append(d.pending, d.parts[o])
		}
	}
	return d
}

// IsDone reports whether all objects have arrived and are verified.
func (d *Download) IsDone() bool { return len(d.pending) == 0 }

// Kept returns the number of bytes that need not be sent again.
func (d *Download) Kept() int64 { return d.kept.Load() }

// Content returns one of the objects. It is valid once the download is done.
func (d *Download) Content(o Object) *io.SectionReader {
	return io.NewSectionReader(d.file, d.parts[o].offset, o.Size)
}

// Continue downloads the missing bytes from the server that locate returns. It reports its progress
// to ctx, and marks transient errors for package retry.
//
// Links expire, so it begins again with locate if a link is refused after other objects have arrived.
func (d *Download) Continue(ctx context.Context, locate func() (*Server, error)) error {
	for {
		server, err := locate()
		if err != nil {
			return err
		}

		before := len(d.pending)
		for err == nil && !d.IsDone() {
			err = d.fetchBatch(ctx, server, d.pending[:min(maxBatch, len(d.pending))])
			d.pending = slices.DeleteFunc(d.pending, func(p *part) bool { return p.isVerified })
		}
		if !mayHaveExpired(err) || len(d.pending) == before {
			return err
		}
	}
}

func (d *Download) fetchBatch(ctx context.Context, server *Server, parts []*part) error {
	var objects []Object
	for _, p := range parts {
		objects = append(objects, p.Object)
	}
	links, err := server.links(ctx, objects)
	if err != nil {
		return err
	}

	// After a failure no further part begins, but the running ones are not thrown away.
	var g errgroup.Group
	var hasFailed atomic.Bool
	g.SetLimit(maxParallel)
	for _, p := range parts {
		g.Go(func() error {
			if hasFailed.Load() {
				return nil
			}
			if err := d.fetch(ctx, server, links[p.OID], p); err != nil {
				hasFailed.Store(true)
				return objectError(p.OID, err)
			}
			return nil
		})
	}
	return g.Wait()
}

// fetch downloads the rest of a part, and verifies the whole.
func (d *Download) fetch(ctx context.Context, server *Server, link Link, p *part) error {
	header := http.Header{}
	if p.kept > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-", p.kept))
	}
	resp, err := server.follow(ctx, http.MethodGet, link, header, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode == http.StatusOK { // the body is the whole object
		d.kept.Add(-p.kept)
		p.kept = 0
	}
	if err := d.receive(ctx, resp, p); err != nil {
		return err
	}

	hash := sha256.New()
	if _, err := io.Copy(hash, d.Content(p.Object)); err != nil {
		return diskError(err)
	}
	if hex.EncodeToString(hash.Sum(nil)) != p.OID {
		return errOtherContent
	}
	p.isVerified = true
	return nil
}

var errOtherContent = errors.New("its content does not have the size and SHA-256 of its pointer")

// diskError returns the error for a failed read or write of the file, without its name.
func diskError(err error) error {
	return fmt.Errorf("the mirror's disk: %v: %w", cmp.Or(errors.Unwrap(err), err), artifact.ErrUnavailable)
}

// receive appends the body of a response to a part, until that has its size.
func (d *Download) receive(ctx context.Context, resp *http.Response, p *part) error {
	if resp.ContentLength >= 0 && resp.ContentLength != p.Size-p.kept {
		return errOtherContent
	}

	chunk := make([]byte, 64<<10)
	for p.kept < p.Size {
		n, readErr := resp.Body.Read(chunk[:min(int64(len(chunk)), p.Size-p.kept)])
		if _, err := d.file.WriteAt(chunk[:n], p.offset+p.kept); err != nil {
			return diskError(err)
		}
		p.kept += int64(n)
		if n > 0 {
			// For the node that waits, these files are a part of the clone.
			stall.Advance(ctx, stall.Cloning, d.kept.Add(int64(n)), d.size)
		}

		if readErr != nil && p.kept < p.Size {
			return transportError(resp.Request.URL.Host, readErr)
		}
	}
	return nil
}
