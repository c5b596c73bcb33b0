package bundle

import (
	"fmt"
	"strings"

	"modmirror/replicate/catalog"
)

// Record is the audit entry for an export or import, with the facts that the mirror needs later. The
// exporter needs the size of each tree that it has sent, because the importing mirror's tree may be
// any of them. The importer needs the parts that it has received, to detect missing ones.
type Record struct {
	catalog.Audit
	Facts catalog.Facts `json:"facts,omitzero"`
}

// Trees maps the name of a checksum database to a list of tree sizes.
type Trees map[string][]int64

// ExportRecord returns the record of an export.
func ExportRecord(actor string, c Contents, versions int, private []string) Record {
	r := Record{Audit: catalog.Audit{Actor: actor, Action: catalog.ActionExport}}
	r.Reason = fmt.Sprintf("bundle %s with %d versions", c.ID, versions)
	for _, db := range c.Databases {
		r.Reason += fmt.Sprintf(", tree %s=%d", db.Name, db.Size)
		r.Facts.Trees = append(r.Facts.Trees, catalog.ExportedTree{Database: db.Name, Size: db.Size})
	}

	if len(private) > 0 {
		r.Reason += fmt.Sprintf("; private modules of %.1000s", strings.Join(private, ","))
	}
	return r
}

// ExportedTrees returns the tree sizes in the facts, oldest first.
func ExportedTrees(facts catalog.Facts) Trees {
	trees := Trees{}
	for _, t := range facts.Trees {
		trees[t.Database] = append(trees[t.Database], t.Size)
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

// ImportRecord returns the record of the import of p.
func ImportRecord(actor string, p Part) Record {
	r := Record{Audit: catalog.Audit{Actor: actor, Action: catalog.ActionImport}}
	r.Reason = fmt.Sprintf("bundle %s part %d of %d", p.ID, p.Number, p.Of)
	if p.Unsigned {
		r.Reason += ", without the exporter's key"
	}

	r.Facts.Parts = []catalog.ImportedPart{
		{Bundle: string(p.ID), Number: int64(p.Number), Of: int64(p.Of), Unsigned: p.Unsigned},
	}
	return r
}

// ImportedParts returns the parts in the facts.
func ImportedParts(facts catalog.Facts) (parts []Part) {
	for _, p := range facts.Parts {
		parts = append(parts, Part{ID: ID(p.Bundle), Number: int(p.Number), Of: int(p.Of), Unsigned: p.Unsigned})
	}
	return parts
}
