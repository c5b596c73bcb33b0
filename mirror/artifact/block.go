package artifact

import (
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/base/printable"
)

// Block records that an upstream refuses a public version as malware, or that an upstream mirror
// has removed a version.
type Block struct {
	Module module.Version
	Time   time.Time // when this mirror first got the refusal
	// Source identifies the upstream that reported the malware, without credentials. Only that
	// upstream can lift the block.
	Source string
	Reason string // the upstream's explanation

	// Stored reports whether the mirror ever stored the zip, in which case clients may have
	// downloaded it. The catalog fills in this field when the block is read.
	Stored bool
	// Removed is true for a removal, whose version may be private. See [Block.Row].
	Removed bool `json:",omitzero"`
}

// These texts mark the row of a removal. They are a stored format.
const (
	removedVersionSuffix = "-removed-upstream"
	removedSourcePrefix  = "removal at "
)

// Key identifies a block. A version can be blocked both as malware and for a removal.
func (b Block) Key() module.Version {
	if b.Removed {
		build := semver.Build(b.Module.Version)
		b.Module.Version = strings.TrimSuffix(b.Module.Version, build) + removedVersionSuffix + build
	}
	return b.Module
}

// Row returns the form in which the catalog stores b. A removal of v1.2.3 is stored as a block of
// v1.2.3-removed-upstream, which has no manifest. The catalog refuses a block of a private version
// itself, and release 0.11.0 would raise its malware alert for a public one.
func (b Block) Row() Block {
	if !b.Removed {
		return b
	}
	source := printable.Truncate(removedSourcePrefix+b.Source, MaxBlockText)
	return Block{Module: b.Key(), Time: b.Time, Source: source, Reason: b.Reason}
}

// BlockOfRow is the inverse of [Block.Row].
func BlockOfRow(row Block) Block {
	source, isRemoval := strings.CutPrefix(row.Source, removedSourcePrefix)
	if !isRemoval {
		return row
	}

	build := semver.Build(row.Module.Version)
	row.Module.Version = strings.TrimSuffix(row.Module.Version, removedVersionSuffix+build) + build
	return Block{Module: row.Module, Time: row.Time, Source: source, Reason: row.Reason, Stored: true, Removed: true}
}

// MaxBlockText bounds the source and the reason of a [Block], in bytes.
const MaxBlockText = 300

// Fetched is a version whose zip is stored, or was stored once.
type Fetched struct {
	Module  module.Version
	Changed time.Time // when the version's manifest last changed
	Private bool      // whether the version's record is in the cluster's own log
}

// Ownership is an operator's decision about who published a version. It is needed when the mirror
// stored the version as a public one, and its module path was later configured as private.
type Ownership byte

// These values are stored in the catalog, so they must not be renumbered.
const (
	Undecided Ownership = iota
	// Adopted means that the company itself published the version, and later made the repository
	// private.
	Adopted
	// Disowned means that a third party published the version under the company's module path.
	Disowned
)

// String returns the name of o as it appears in the output of commands.
func (o Ownership) String() string {
	switch o {
	case Adopted:
		return "adopted"
	case Disowned:
		return "disowned"
	}
	return "undecided"
}
