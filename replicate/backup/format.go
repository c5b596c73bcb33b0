package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"path"
	"path/filepath"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// File names and format constants of a backup. The package documentation describes the layout.
const (
	markerName     = "modmirror-backup"
	plainMarker    = "modmirror backup 1\n"
	blobsDir       = "blobs"
	trashDir       = "trash" // holds recently erased blobs in a continuous backup
	generationsDir = "generations"
	stagingPrefix  = ".making-"
	manifestName   = "manifest.json"
	manifestFormat = 1
	nameTimeFormat = "20060102T150405.000Z"
)

// Manifest describes a generation: the snapshot made by one backup run. Its file ends with the
// SHA-256 of all earlier lines:
//
//	{ … }
//	sha256 <64 digits>
type Manifest struct {
	Format  int           `json:"format"`
	Made    time.Time     `json:"made"`
	Version string        `json:"version"` // the version of the program that made the backup
	Node    string        `json:"node"`    // id of the node that was backed up
	Point   catalog.Point `json:"point"`
	Catalog Sum           `json:"catalog"`
	// Blobs summarizes all blobs. Its SHA-256 is computed over a sorted list with one "<digest>
	// <size>\n" line per blob.
	Blobs     Sum        `json:"blobs"`
	Databases []Database `json:"databases"`
}

// Sum holds the count, total size and checksum of a set of files.
type Sum struct {
	Files  int    `json:"files"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
}

// Database is a checksum database that the catalog trusts, with its newest tree head. The head and
// the catalog's records determine which tiles a backup needs, and authenticate them.
type Database struct {
	Name string `json:"name"`
	Key  string `json:"key"`
	Size int64  `json:"treeSize"` // 0 if no tree head is committed
	Root string `json:"root,omitempty"`
}

const maxManifest = 1 << 20 // bytes

func (m Manifest) encode() ([]byte, error) {
	b, err := json.MarshalIndent(m, "", "  ")
	if err != nil {
		return nil, err
	}
	b = append(b, '\n')
	return fmt.Appendf(b, "sha256 %x\n", sha256.Sum256(b)), nil
}

// parseManifest parses a manifest. It accepts only the exact output of [Manifest.encode].
func parseManifest(b []byte) (m Manifest, err error) {
	if len(b) > maxManifest {
		return m, fmt.Errorf("%s has more than %d bytes: %w", manifestName, maxManifest, artifact.ErrVerification)
	}
	body, _, ok := bytes.Cut(b, []byte("\nsha256 "))
	if !ok {
		return m, fmt.Errorf("%s is truncated: it does not end in its checksum: %w",
			manifestName, artifact.ErrVerification)
	}

	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	if err := d.Decode(&m); err != nil {
		return m, fmt.Errorf("%s is damaged: %v: %w", manifestName, err, artifact.ErrVerification)
	}

	if m.Format != manifestFormat {
		return m, fmt.Errorf("%s has format %d, this version of modmirror reads %d: %w",
			manifestName, m.Format, manifestFormat, artifact.ErrVerification)
	}
	if again, err := m.encode(); err != nil || !bytes.Equal(again, b) {
		return m, fmt.Errorf("%s is damaged: its checksum does not match: %w", manifestName, artifact.ErrVerification)
	}
	return m, nil
}

func hexOf(h hash.Hash) string { return hex.EncodeToString(h.Sum(nil)) }

// blobFile returns the path of a blob within a backup.
func blobFile(d artifact.Digest) string {
	h := d.String()
	return path.Join("blobs/sha256", h[:2], h)
}

// parseBlobFile is the inverse of blobFile.
func parseBlobFile(name string) (artifact.Digest, error) {
	d, err := artifact.ParseDigest(path.Base(name))
	if err != nil || blobFile(d) != name {
		return d, fmt.Errorf("%q is not the name of a blob: %w", name, artifact.ErrVerification)
	}
	return d, nil
}

// tilePrefix returns the directory of a database's tiles in a tar archive, with a trailing slash.
func tilePrefix(database string) string {
	return strings.TrimPrefix(path.Clean("/"+filepath.ToSlash(sumdb.TilesDir("", database))), "/") + "/"
}

// ErrUsage marks errors that the operator can fix by changing the arguments, such as a destination
// that is not empty.
var ErrUsage = errors.New("other arguments are needed")

func usageError(format string, args ...any) error {
	return artifact.WithText(ErrUsage, fmt.Sprintf(format, args...))
}
