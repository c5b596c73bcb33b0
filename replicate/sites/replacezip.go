package sites

import "modmirror/mirror/artifact"

// zipReplacementReason is a stored format, not a message: it must never change. An edge of 0.12.0 or
// older replaced a zip by a removal with this reason and its undo, and may have stopped in between.
const zipReplacementReason = "the centre has other bytes with the same checksum; the edge fetches them"

// isZipReplacement reports whether r is such a removal. It refuses no client, and the next commit of
// the rules undoes it.
func isZipReplacement(r artifact.Removal) bool {
	return r.By == byCentre && r.Reason == zipReplacementReason
}
