package catalog

import (
	"context"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Pin holds the go.sum hashes of a private version that a restore has lost. Clients and edges may
// still have that version, so only the same content can be published under its name.
//
// A pin is no record of the own log. That log may continue from a bucket, which decides the
// position of each record (ownbucket.go).
type Pin struct {
	Module         module.Version
	ZipSum, ModSum string
}

// AddPins adds pins to the restored catalog at path, before [Refound]. An existing pin stays.
func AddPins(path string, pins []Pin) error {
	if len(pins) == 0 {
		return nil
	}

	return updateRestored(path, func(tx Tx) error {
		for _, p := range pins {
			key := moduleKey(p.Module)
			if tx.get(bucketPins, key) != nil {
				continue
			}
			value := codec.AppendString(codec.AppendString(nil, p.ZipSum), p.ModSum)
			if err := tx.bucket(bucketPins).Put(key, appendChecksum(key, value)); err != nil {
				return err
			}
		}
		return nil
	})
}

func parsePin(key, value []byte) (Pin, error) {
	d := verifyChecksum(key, value)
	p := Pin{ZipSum: d.Text(), ModSum: d.Text()}
	if err := d.End(); err != nil {
		return Pin{}, damaged(err, "pinned hashes of %q", key)
	}

	p.Module.Path, p.Module.Version, _ = strings.Cut(string(key), "@")
	return p, nil
}

// checkPin refuses the first publication of a version if other hashes are pinned for it.
func (tx Tx) checkPin(m artifact.Manifest) (Result, error) {
	key := moduleKey(m.Module)
	value := tx.get(bucketPins, key)
	if value == nil {
		return Result{}, nil
	}

	p, err := parsePin(key, value)
	if err != nil || p.ZipSum == m.ZipSum && p.ModSum == m.ModSum {
		return Result{}, err
	}
	return Result{Err: artifact.Rejected("%s had other content before this mirror was restored (%s, now %s); "+
		"a version never changes, so publish the original files again, or a new version",
		m.Module, p.ZipSum, m.ZipSum)}, nil
}

// Pins returns all pins, including those of versions that have been published again.
func (c *Reader) Pins(ctx context.Context) ([]Pin, error) {
	return collect(walk(ctx, c, bucketPins, func(_ Tx, k, v []byte) (Pin, bool, error) {
		p, err := parsePin(k, v)
		return p, true, err
	}))
}
