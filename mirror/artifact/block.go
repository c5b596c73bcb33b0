package artifact

import (
	"time"

	"golang.org/x/mod/module"
)

// Block records that an upstream refuses a public version as malware.
type Block struct {
	Module module.Version
	Time   time.Time // when this mirror first got the refusal
	Source string    // the upstream, without credentials; only it can lift the block
	Reason string    // the upstream's explanation

	// Stored reports whether the mirror has or had the zip, so that clients may have it too. The
	// catalog sets it when the block is read.
	Stored bool
}

// MaxBlockText bounds the source and the reason of a [Block], in bytes.
const MaxBlockText = 300

// Fetched is a public version whose zip is stored, or was stored once.
type Fetched struct {
	Module  module.Version
	Changed time.Time // the last change of its manifest
}

// Ownership is an operator's decision about a version that was stored as a public one before a
// private entry covered its path.
type Ownership byte

// The values are stored in the catalog.
const (
	Undecided Ownership = iota
	Adopted             // the company published the version, and made the repository private later
	Disowned            // a stranger published the version
)

// String returns the word that commands print.
func (o Ownership) String() string {
	switch o {
	case Adopted:
		return "adopted"
	case Disowned:
		return "disowned"
	}
	return "undecided"
}
