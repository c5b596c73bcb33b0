package artifact

import (
	"time"

	"golang.org/x/mod/module"
)

// Block records that an upstream refuses a public version as malware.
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
}

// MaxBlockText bounds the source and the reason of a [Block], in bytes.
const MaxBlockText = 300

// Fetched is a public version whose zip is stored, or was stored once.
type Fetched struct {
	Module  module.Version
	Changed time.Time // when the version's manifest last changed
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
