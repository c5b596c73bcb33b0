package backup

import (
	"context"
	"fmt"
	"io"

	"modmirror/replicate/catalog"
)

// InheritedName is a checksum database name under which the old cluster signed its own log before a
// restore or recovery. If the new cluster kept signing under that name, it could fork the log,
// because clients may have seen a newer tree head than the restored data contains. Continuing is
// safe only if it learns the last signed head from a bucket or from witnesses, the servers that
// cosign each head.
type InheritedName struct {
	Name string `json:"name"`
	// Signed is the size of the last tree head that was signed under this name.
	Signed    int64 `json:"signed"`
	Witnessed bool  `json:"witnessed"`
	// Bucket is the address of the bucket in which the database's records are saved, if any.
	Bucket string `json:"bucket,omitempty"`
}

// Inherited lists the checksum database names that a new cluster has taken over from the old one.
type Inherited []InheritedName

// InheritedFrom returns the log's checksum database names, except for retired ones.
func InheritedFrom(ctx context.Context, ownLog catalog.Own) (all Inherited, err error) {
	names, err := ownLog.Names(ctx)
	for _, n := range names {
		if !n.Retired {
			all = append(all, InheritedName{
				Name:      n.Name,
				Signed:    n.Tree.N,
				Witnessed: len(n.Witnesses) > 0,
				Bucket:    n.Bucket,
			})
		}
	}
	return all, err
}

// Print writes instructions to w that explain what to change on the nodes and the clients.
func (all Inherited) Print(w io.Writer) {
	mayEnd := false
	for _, n := range all {
		if n.Bucket != "" {
			fmt.Fprintf(w, "the private checksum database %s continues from the bucket: start the node with its key file, "+
				"--bucket %s and --own-sumdb-bucket\n  until then, new private versions get 503; "+
				"modmirror status then shows the name as active, or the reason\n", n.Name, n.Bucket)
			continue
		}

		mayEnd = true
		if n.Witnessed {
			fmt.Fprintf(w, "! the private checksum database %s continues only if its witnesses know no newer head; "+
				"see modmirror status after the start\n", n.Name)
		} else {
			fmt.Fprintf(w, "! the private checksum database %s ends, because clients may have heads that this data lacks\n",
				n.Name)
		}
	}

	if mayEnd {
		fmt.Fprint(w, `  if --own-sumdb-bucket was turned on after the time of this data, start with that option, and the name continues
  if a name ends: create a key with a new name (modmirror sumdb key NAME FILE), and put it in --own-sumdb-key-file
  then every client must run go env -w GOSUMDB=VALUE with the new value; see docs/checksum-database.md
`)
	}
}
