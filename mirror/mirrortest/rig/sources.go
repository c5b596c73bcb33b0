package rig

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store/gate"
)

func OfferOf(up *mirrortest.Upstream, mv module.Version, zip []byte) gate.Offer {
	return gate.Offer{Module: mv, Info: up.Artifact(mv, artifact.Info), Mod: up.Artifact(mv, artifact.Mod), Zip: bytes.NewReader(zip), ZipSize: int64(len(zip))}
}

// Patient is a checksum database that answers once the upstream was asked for the artifact itself.
type Patient struct {
	*fetchtest.Checksums
	Wait func(ctx context.Context) error
}

func (p Patient) Record(ctx context.Context, m module.Version) (artifact.Record, error) {
	if err := p.Wait(ctx); err != nil {
		return artifact.Record{}, fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	return p.Checksums.Record(ctx, m)
}

// SlowRecords makes each checksum lookup take a moment, so that the upstream responds first.
func SlowRecords(c *Setup) {
	c.Checksums = Patient{Checksums: c.Checksums.(*fetchtest.Checksums), Wait: func(context.Context) error {
		time.Sleep(time.Millisecond)
		return nil
	}}
}

// Waiting is an empty reader that blocks until its channel is ready.
type Waiting struct{ Gate chan struct{} }

func (w *Waiting) Read([]byte) (int, error) {
	<-w.Gate
	return 0, io.EOF
}

// Source is an Upstream of one function.
type Source struct {
	fetch.Upstream
	OnFetch func(ctx context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error
}

func (s Source) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		return s.OnFetch(ctx, m, k, accept)
	})
}
