package bundle

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"modmirror/replicate/catalog"
)

// A mirror records its exports and imports in the audit log, and parses those entries later. The
// exporter needs the size of each checksum database tree that it has sent, because the importing
// mirror's current tree may be any of them. The importer needs the parts that it has received, to
// detect missing ones. The entries look like this:
//
//	export   bundle 20300131T180000.250000Z-5f3a9c with 212 versions, tree sum.golang.org=66385784
//	import   bundle 20300131T180000.250000Z-5f3a9c part 1 of 2

// Action names used in audit log entries.
const (
	ActionExport = "export"
	ActionImport = "import"
)

// Trees maps the name of a checksum database to a list of tree sizes.
type Trees map[string][]int64

// ExportReason returns the text of the audit entry for an export.
func ExportReason(id ID, versions int, databases []Database, private []string) string {
	text := fmt.Sprintf("bundle %s with %d versions", id, versions)
	for _, db := range databases {
		text += fmt.Sprintf(", tree %s=%d", db.Name, db.Size)
	}
	if len(private) > 0 {
		text += fmt.Sprintf("; private modules of %.1000s", strings.Join(private, ","))
	}
	return text
}

var exportedTree = regexp.MustCompile(`, tree (\S+)=([0-9]{1,18})`)

// ExportedTrees returns the checksum database tree sizes of all exports recorded in the audit log,
// oldest first.
func ExportedTrees(audit []catalog.Audit) Trees {
	trees := Trees{}
	for _, a := range audit {
		if a.Action != ActionExport {
			continue
		}
		for _, m := range exportedTree.FindAllStringSubmatch(a.Reason, -1) {
			size, _ := strconv.ParseInt(m[2], 10, 64) // cannot fail: 18 digits fit in an int64
			trees[m[1]] = append(trees[m[1]], size)
		}
	}
	return trees
}

// Part identifies a part of a bundle.
type Part struct {
	ID     ID  `json:"id"`
	Number int `json:"number"`
	Of     int `json:"of"`

	// Unsigned is true if the part was imported without the exporter's key. Such an import skips
	// the files that need a signature, and cannot authenticate the ID.
	Unsigned bool `json:"unsigned,omitzero"`
}

const (
	partFormat     = "bundle %s part %d of %d"
	unsignedSuffix = ", without the exporter's key"
)

// String returns the text of the audit entry for the import of p.
func (p Part) String() string {
	text := fmt.Sprintf(partFormat, p.ID, p.Number, p.Of)
	if p.Unsigned {
		text += unsignedSuffix
	}
	return text
}

// ImportedParts returns the parts whose import is recorded in the audit log.
func ImportedParts(audit []catalog.Audit) (parts []Part) {
	for _, a := range audit {
		p := Part{Unsigned: strings.HasSuffix(a.Reason, unsignedSuffix)}
		if _, err := fmt.Sscanf(a.Reason, partFormat, &p.ID, &p.Number, &p.Of); err == nil && a.Action == ActionImport {
			parts = append(parts, p)
		}
	}
	return parts
}
