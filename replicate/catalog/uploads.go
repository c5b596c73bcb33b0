package catalog

import (
	"bytes"
	"context"
	"errors"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// UploadCommand is a [LoggedCommand] for a version that a client has uploaded. The version, its
// provenance and its audit row are committed together. Publication.Upload must be set.
type UploadCommand struct{ artifact.Publication }

// newUploadCommand makes the client's text fit for the catalog.
func newUploadCommand(p artifact.Publication) UploadCommand {
	p.Upload = new(*p.Upload)
	for _, field := range []*string{&p.Upload.By, &p.Upload.Repository, &p.Upload.Commit, &p.Upload.Run} {
		*field = plainText(*field, maxAuditField)
	}
	return UploadCommand{p}
}

func (UploadCommand) kind() byte { return kindUpload }

func (c UploadCommand) encode(b []byte) ([]byte, error) {
	if c.Upload == nil || !isEncodable(c.Upload.Time) {
		return nil, errors.New("an upload needs a publisher and a valid time")
	}
	return appendPublication(appendProvenance(b, *c.Upload), c.Publication)
}

func decodeUploadCommand(d *codec.Decoder) UploadCommand {
	provenance := decodeProvenance(d)
	p := decodePublication(d)
	p.Upload = &provenance
	return UploadCommand{p}
}

func (c UploadCommand) apply(tx Tx) (Result, error) {
	entry := c.auditEntry()
	if err := entry.Check(); err != nil {
		return Result{Err: err}, nil
	}

	key := moduleKey(c.Manifest.Module)
	old, exists, err := tx.manifest(key)
	if err != nil {
		return Result{}, err
	}
	// Losing a race is the client's mistake. It is not recorded as a conflict, which would alert
	// the operator.
	if _, err := old.Merge(c.Manifest); exists && err != nil {
		return Result{Err: err, Manifest: old.Manifest, LostRace: true}, nil
	}

	res, err := tx.ownDB().applyLogged(c.Publication)
	if err != nil || res.Err != nil || exists {
		return res, err
	}
	if _, err := tx.applyAudit(entry); err != nil {
		return Result{}, err
	}
	return res, tx.bucket(bucketUploads).Put(key, uploadRow(key, *c.Upload))
}

func (c UploadCommand) auditEntry() Audit {
	reason := c.Manifest.Module.String()
	if build := c.Upload.Summary(); build != "" {
		reason += " from " + build
	}
	return Audit{Time: c.Upload.Time, Actor: c.Upload.By, Action: ActionUpload, Reason: reason}
}

// LostZipCommand drops the zip of a private version, of which no copy is left. Any zip with the
// same go.sum hash can then take its place; see [retention]. The command has no effect if the
// version has another zip by now.
type LostZipCommand struct {
	Module module.Version
	Zip    artifact.Digest
}

func (LostZipCommand) kind() byte { return kindLostZip }

func (c LostZipCommand) encode(b []byte) ([]byte, error) {
	return append(appendModule(b, c.Module), c.Zip[:]...), nil
}

func decodeLostZipCommand(d *codec.Decoder) LostZipCommand {
	return LostZipCommand{Module: decodeModule(d), Zip: artifact.Digest(decodeHash(d))}
}

func (c LostZipCommand) apply(tx Tx) (Result, error) {
	row, known, err := tx.manifest(moduleKey(c.Module))
	if err != nil || !known || row.Zip.IsZero() || row.Zip.Digest != c.Zip {
		return Result{}, err
	}
	if !row.Record.IsOwn() {
		return invalid("the zip of a public version is never replaced"), nil
	}
	return Result{Retention: true}, tx.retention().dropZip(row.Manifest)
}

func appendProvenance(b []byte, p artifact.Provenance) []byte {
	b = appendInts(b, p.Time.UnixNano())
	for _, text := range []string{p.By, p.Repository, p.Commit, p.Run} {
		b = codec.AppendString(b, text)
	}
	return appendFlag(b, p.Attested)
}

func decodeProvenance(d *codec.Decoder) artifact.Provenance {
	return artifact.Provenance{
		Time:  time.Unix(0, d.Int()).UTC(),
		By:    d.Text(),
		Build: artifact.Build{Repository: d.Text(), Commit: d.Text(), Run: d.Text(), Attested: d.Flag()},
	}
}

// uploadRow returns a value of bucketUploads. It ends with the key, so that a damaged key cannot
// attribute another version to the publisher.
func uploadRow(key []byte, p artifact.Provenance) []byte {
	return append(appendProvenance(nil, p), key...)
}

func parseUploadRow(key, value []byte) (artifact.Provenance, error) {
	p := decodeProvenance(&codec.Decoder{Rest: value})
	if !bytes.Equal(uploadRow(key, p), value) {
		return artifact.Provenance{}, damaged(errors.New("malformed"), "publisher of %q", key)
	}
	return p, nil
}

func (k *checker) checkUploadRow(key, value []byte) error {
	if _, err := parseUploadRow(key, value); err != nil {
		return k.report("%w", err)
	}
	if k.tx.bucket(bucketManifests).Get(key) == nil {
		return k.report("publisher of %q: the version has no manifest", key)
	}
	return nil
}

// Provenance returns who uploaded a version. It is zero if the version came from another source.
func (c *Reader) Provenance(ctx context.Context, mv module.Version) (artifact.Provenance, error) {
	return query(ctx, c, func(tx Tx) (artifact.Provenance, error) {
		key := moduleKey(mv)
		if value := tx.get(bucketUploads, key); value != nil {
			return parseUploadRow(key, value)
		}
		return artifact.Provenance{}, nil
	})
}

// UploadedSums returns the go.sum hash of the zip of each uploaded version, by path@version.
func (c *Reader) UploadedSums(ctx context.Context) (map[string]string, error) {
	return query(ctx, c, func(tx Tx) (map[string]string, error) {
		sums := map[string]string{}
		return sums, tx.eachRow(bucketUploads, func(key, _ []byte) error {
			row, ok, err := tx.manifest(key)
			if ok && err == nil {
				sums[string(key)], _, err = row.Record.Sums(row.Module)
			}
			return err
		})
	})
}
