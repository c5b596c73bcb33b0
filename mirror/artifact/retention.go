package artifact

import (
	"fmt"
	"time"

	"golang.org/x/mod/module"
)

// Removal is an operator's decision that the mirror must not serve or store the zip of a version.
type Removal struct {
	Module module.Version
	Time   time.Time
	By     string
	Reason string
}

// MaxRemovalReason is the maximum length of [Removal.Reason], in bytes. The reason is sent to
// clients in an error message, of which the go command shows only 648 bytes.
const MaxRemovalReason = 300

// RemovedError reports that an operator has removed a version. It matches [ErrPolicy]. The message
// is sent to clients, so it does not identify the operator.
type RemovedError struct{ Removal }

func (e *RemovedError) Error() string {
	return fmt.Sprintf("%s was removed from this mirror: %s", e.Module, e.Reason)
}

func (e *RemovedError) Unwrap() error { return ErrPolicy }

// StoredZip is a zip that a manifest refers to.
type StoredZip struct {
	Module  module.Version
	Ref     Ref
	Used    time.Time // time of the last recorded request or manifest change, whichever is later
	Private bool      // whether the version's record is in the cluster's own log
}

// DroppedZip is a zip that was evicted, or removed by an operator. Its manifest no longer refers to
// it, and every node must delete its copy.
type DroppedZip struct {
	Module  module.Version
	Ref     Ref
	Seq     int64 // sequence number of the catalog change that dropped the zip
	Removed bool  // an operator removed it; if false, it was evicted
}
