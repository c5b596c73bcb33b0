package bundle

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"modmirror/replicate/catalog"
)

// A mirror remembers its bundles in the audit. The exporter needs the trees that it has sent, because
// an inner mirror may be at any of them. The importer needs the parts that it has got, to see a gap.
//
//	export   bundle 20300131T180000.250000Z-5f3a9c with 212 versions, tree sum.golang.org=66385784
//	import   bundle 20300131T180000.250000Z-5f3a9c part 1 of 2

// Actions in the audit.
const (
	ActionExport = "export"
	ActionImport = "import"
)

// Trees has sizes of trees, by checksum database.
type Trees map[string][]int64

// ExportReason returns the text of an export in the audit.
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

// ExportedTrees returns the trees of the exports in the audit, the oldest first.
func ExportedTrees(audit []catalog.Audit) Trees {
	trees := Trees{}
	for _, a := range audit {
		if a.Action != ActionExport {
			continue
		}
		for _, m := range exportedTree.FindAllStringSubmatch(a.Reason, -1) {
			size, _ := strconv.ParseInt(m[2], 10, 64) // 18 digits fit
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

	// Unsigned means that the import had no key. It has left out files, and anyone may have chosen the ID.
	Unsigned bool `json:"unsigned,omitzero"`
}

const (
	partForm     = "bundle %s part %d of %d"
	unsignedMark = ", without the exporter's key"
)

// String returns the text that the audit has for the import of p.
func (p Part) String() string {
	text := fmt.Sprintf(partForm, p.ID, p.Number, p.Of)
	if p.Unsigned {
		text += unsignedMark
	}
	return text
}

// ImportedParts returns the parts that the audit has as imported.
func ImportedParts(audit []catalog.Audit) (parts []Part) {
	for _, a := range audit {
		p := Part{Unsigned: strings.HasSuffix(a.Reason, unsignedMark)}
		if _, err := fmt.Sscanf(a.Reason, partForm, &p.ID, &p.Number, &p.Of); err == nil && a.Action == ActionImport {
			parts = append(parts, p)
		}
	}
	return parts
}
