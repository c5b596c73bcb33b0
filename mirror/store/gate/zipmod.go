package gate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"

	"modmirror/mirror/artifact"
)

// A client that has a go.mod in its module cache requests only the zip. The next client needs the
// go.mod too, and the upstream may have deleted the module by then. So the gate takes the go.mod from
// the zip. The record has a separate hash for that file, which it must match.

// zipSource is the source name of such a go.mod in logs and events.
const zipSource = "its zip"

// addModOfZip adds the go.mod to the publication of a zip, so that one commit has both. It leaves out
// a go.mod that is large enough to be a blob, because the zip must not wait for its copies. After an
// error, the zip is published alone too. [Gate.IngestModOfZip] is for these versions.
func (g *Gate) addModOfZip(ctx context.Context, p *artifact.Publication) {
	man := &p.Manifest
	if man.Zip.IsZero() || !man.Mod.IsZero() {
		return
	}
	if current, _ := g.config.Catalog.Manifest(ctx, man.Module); !current.Mod.IsZero() { // empty after an error
		return
	}

	zip, err := g.config.Store.OpenUnchecked(man.Zip) // the go.mod has its own check
	if err == nil {
		defer zip.Close()
		p.Mod, err = modOfZip(ctx, zip, *man, artifact.MaxInline)
	}
	if err != nil {
		g.log.Debug("a zip is published without its go.mod",
			"module", man.Module.Path, "version", man.Module.Version, "err", err)
		return
	}
	man.Mod = artifact.RefOf(p.Mod)
}

// IngestModOfZip is like [Gate.Ingest] for a go.mod, but takes it from the version's published zip.
// The error matches [io/fs.ErrNotExist] if the zip does not have the recorded go.mod.
func (g *Gate) IngestModOfZip(ctx context.Context, current artifact.Manifest,
	zip io.ReaderAt) (artifact.Manifest, error) {
	ctx, end := g.measure(ctx)
	defer end()

	in := &intake{gate: g, kind: artifact.Mod, man: withoutArtifacts(current)}
	defer in.endSpread()
	defer in.unreserve()

	if err := in.acceptModOfZip(ctx, zip, current); err != nil {
		return current, err
	}

	published, err := in.publish(ctx)
	if errors.Is(err, artifact.ErrNoQuorum) && !current.Record.IsOwn() {
		return current, &UncommittedError{Verified: in.verified(), Err: err}
	}
	if err != nil {
		return current, err
	}

	in.reportStored()
	return published, nil
}

func (in *intake) acceptModOfZip(ctx context.Context, zip io.ReaderAt, man artifact.Manifest) error {
	done, err := in.gate.config.Checks.Take(ctx) // limits the memory for large files
	if err != nil {
		return err
	}
	defer done()

	mod, err := modOfZip(ctx, zip, man, artifact.Mod.Limit())
	if err != nil {
		return err
	}
	return in.accept(ctx, bytes.NewReader(mod), int64(len(mod)), zipSource)
}

// modOfZip returns the go.mod that has the manifest's hash, if it has at most limit bytes.
func modOfZip(ctx context.Context, zip io.ReaderAt, man artifact.Manifest, limit int64) ([]byte, error) {
	release, err := artifact.ReserveZip(ctx, zip, man.Zip.Size)
	if err != nil {
		return nil, fmt.Errorf("open the zip: %v: %w", err, artifact.ErrUnavailable)
	}
	defer release()

	inZip, _, err := readModInZip(zip, man.Zip.Size, man.Module, limit)
	if err != nil {
		return nil, fmt.Errorf("read the go.mod in the zip: %v: %w", err, artifact.ErrUnavailable)
	}

	// "eol=crlf" in .gitattributes changes the line endings only in the zip.
	withUnixLines := bytes.ReplaceAll(inZip, []byte("\r\n"), []byte("\n"))
	for _, mod := range [][]byte{inZip, withUnixLines} {
		if artifact.ModSum(mod) == man.ModSum {
			return mod, nil
		}
	}
	return nil, artifact.NotExist("the zip does not have the go.mod with the hash %s", man.ModSum)
}
