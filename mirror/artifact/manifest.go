package artifact

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"
)

// Manifest is the cluster's agreed state of one module version. It starts with the record and one
// artifact, and gains the others later, because clients need only the go.mod of most versions. A zip
// brings its go.mod along.
type Manifest struct {
	Module         module.Version
	Record         Record // the checksum database record that proves the sums
	ModSum, ZipSum string // the go.sum hashes from the record, "h1:…"
	Info, Mod, Zip Ref    // each is zero until that artifact is published
}

// Ref returns the digest and size of the artifact of kind k.
func (m Manifest) Ref(k Kind) Ref {
	switch k {
	case Info:
		return m.Info
	case Mod:
		return m.Mod
	case Zip:
		return m.Zip
	}
	return Ref{}
}

// toolchain is the module whose versions are the Go toolchains. The go command asks for their zips,
// never for their go.mod.
const toolchain = "golang.org/toolchain"

// IsHeld reports whether the go.mod and the zip are published, which is all that a build needs. For
// a toolchain, the zip is enough.
func (m Manifest) IsHeld() bool {
	return !m.Zip.IsZero() && (!m.Mod.IsZero() || m.Module.Path == toolchain)
}

// NewManifest returns a manifest of mv without artifacts. An error matches [ErrVerification].
func NewManifest(mv module.Version, r Record) (Manifest, error) {
	zip, mod, err := r.Sums(mv)
	if err != nil {
		return Manifest{}, err
	}
	return Manifest{Module: mv, Record: r, ZipSum: zip, ModSum: mod}, nil
}

// Validate checks that m is well-formed and that its sums match its record. It does not check the
// record's proof, which needs a tree's root hash (see [Record.Check]).
func (m Manifest) Validate() error {
	if err := module.Check(m.Module.Path, m.Module.Version); err != nil {
		return err
	}
	if c := module.CanonicalVersion(m.Module.Version); c != m.Module.Version {
		err := fmt.Errorf("version is not canonical")
		return &module.ModuleError{Path: m.Module.Path, Version: m.Module.Version, Err: err}
	}

	for _, k := range []Kind{Info, Mod, Zip} {
		r := m.Ref(k)
		if r.IsZero() {
			continue
		}
		if r.Size < 0 || r.Size > k.Limit() {
			return fmt.Errorf("manifest of %s: %s of %d bytes", m.Module, k, r.Size)
		}
	}

	zip, mod, err := m.Record.Sums(m.Module)
	if err != nil {
		return err
	}
	if zip != m.ZipSum || mod != m.ModSum {
		return fmt.Errorf("manifest of %s has sums %s and %s, its record %s and %s: %w",
			m.Module, m.ZipSum, m.ModSum, zip, mod, ErrVerification)
	}

	return nil
}

// Merge returns m, extended by the artifacts that only n contains. An existing artifact is never
// replaced, even by a different .info file or another zip with the same sum, so all nodes always
// serve the same bytes. If the sums differ, Merge returns m and [ErrConflict]. Merge is
// deterministic and has no side effects.
func (m Manifest) Merge(n Manifest) (Manifest, error) {
	if m.Module != n.Module {
		return m, fmt.Errorf("merge manifests of %s and %s", m.Module, n.Module)
	}
	if m.ZipSum != n.ZipSum || m.ModSum != n.ModSum {
		return m, fmt.Errorf("%s: committed zip %s and go.mod %s, now zip %s and go.mod %s: %w",
			m.Module, m.ZipSum, m.ModSum, n.ZipSum, n.ModSum, ErrConflict)
	}
	if !m.Mod.IsZero() && !n.Mod.IsZero() && m.Mod != n.Mod {
		return m, fmt.Errorf("%s: committed go.mod %v, now %v: %w", m.Module, m.Mod, n.Mod, ErrConflict)
	}

	out := m
	out.Info = cmp.Or(m.Info, n.Info)
	out.Mod = cmp.Or(m.Mod, n.Mod)
	out.Zip = cmp.Or(m.Zip, n.Zip)

	return out, nil
}

// Publication is a manifest that is ready to be committed to the Raft log.
type Publication struct {
	Manifest Manifest
	// Info and Mod are the contents of the .info and go.mod files, which are committed with the
	// manifest. Each is nil if the file is not being published, or is large enough to be a blob.
	Info, Mod []byte
	// Acks tell the leader which nodes store the version's blobs. They are not committed.
	Acks []Ack
	// Imported is true if an operator imports the version, so that no client waits. It is not committed.
	Imported bool
	// Upload is set if a client has uploaded the version.
	Upload *Provenance
	// Head is set if the record is proven against a tree head that must be committed with it.
	Head *NewHead
}

// NewHead is a signed tree head of a checksum database that extends the newest committed one.
type NewHead struct {
	Note  []byte
	Base  int64          // size of the committed tree
	Proof tlog.TreeProof // that the committed tree is a prefix of the new one
}

// Listing is the version list and @latest that the upstream last sent for a module path. Unlike
// artifacts, they cannot be verified. A zero time means that the list or @latest was never fetched.
// If both times are set and there is no content, there is no module at Path.
type Listing struct {
	Path     string
	Versions []string  // the answer to /@v/list: canonical, sorted, without pseudo-versions
	Listed   time.Time // when the upstream sent Versions; UTC, whole seconds
	Latest   []byte    // the response to /@latest, as canonical .info JSON
	LatestAt time.Time // when the upstream sent Latest; UTC, whole seconds
}

// IsNoModule reports whether l says that there is no module at its path.
func (l Listing) IsNoModule() bool {
	return !l.Listed.IsZero() && !l.LatestAt.IsZero() && len(l.Versions) == 0 && l.Latest == nil
}

// Merge returns l with the version list and @latest of newer, where present. A difference in
// timestamps alone does not count as a change.
func (l Listing) Merge(newer Listing) (merged Listing, changed bool) {
	merged = l
	merged.Path = newer.Path
	if !newer.Listed.IsZero() {
		changed = l.Listed.IsZero() || !slices.Equal(l.Versions, newer.Versions)
		merged.Versions, merged.Listed = newer.Versions, newer.Listed
	}
	if !newer.LatestAt.IsZero() {
		changed = changed || l.LatestAt.IsZero() || !bytes.Equal(l.Latest, newer.Latest)
		merged.Latest, merged.LatestAt = newer.Latest, newer.LatestAt
	}
	return merged, changed
}

// Change is one entry in the catalog's sequence of manifest changes. For a given Seq, all nodes
// have the same manifest and timestamp. Timestamps increase strictly with Seq, and are in UTC and
// whole microseconds. If an older release recorded no time, the timestamp is early in 1970.
type Change struct {
	Seq      int64
	At       time.Time
	Manifest Manifest
	// Refused is only set in the feed that other mirrors copy. It means that this mirror refuses
	// the version and serves at most its go.mod and .info.
	Refused bool
}
