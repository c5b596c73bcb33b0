package sumdb

import (
	"fmt"
	"io"
	"strings"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/base/printable"
)

// Print writes the proof as text. The caller must already have verified it with [Proof.Check] and
// the same key.
func (p Proof) Print(w io.Writer, key note.Verifier) error {
	p.printSums(w)
	p.printRecord(w)
	printLines(w, "signed tree head", p.TreeHead)
	return printProven(w, key)
}

// PrintOwn writes a proof from the cluster's own log as text. The caller must already have verified
// it with [Proof.CheckOwn].
func (p Proof) PrintOwn(w io.Writer) error {
	p.printSums(w)
	p.printRecord(w)

	unsigned := "signs nothing"
	if p.Own != nil {
		unsigned = "has not signed it"
	}
	_, err := fmt.Fprintf(w, `root of the log with %d records
  %s
IN THE LOG of this cluster, which %s: the cluster committed both h1 hashes before any others for this version.
No checksum database vouches for them. To check the mirror's claim, compare the root at that size with the one that another node prints.
`, p.Log.Size, p.Log.Root, unsigned)
	return err
}

// Print writes the evidence as text.
func (v Verdict) Print(w io.Writer) (err error) {
	switch {
	case v.public != nil:
		err = v.Proof.Print(w, v.public)
	case v.head == nil:
		err = v.PrintOwn(w)
	default:
		v.printSums(w)
	}
	if err != nil || v.Own == nil {
		return err
	}

	if v.head == nil {
		_, err = fmt.Fprintln(w, "\nThe private checksum database has not signed this version. That takes seconds if modmirror status shows an active name.")
		return err
	}

	fmt.Fprintln(w)
	v.withOwnHead(*v.head).printRecord(w)
	printLines(w, "signed tree head", v.head.TreeHead)
	printLines(w, "checkpoint", v.head.Checkpoint)
	if all, valid := v.head.Witnesses, v.head.cosigners(); len(all) > 0 {
		printLines(w, fmt.Sprintf("cosigned by %d of the %d witnesses that the mirror names",
			len(valid), len(all)), strings.Join(valid, "\n"))
	}
	if v.public == nil && strings.Count(v.Own.Record.Text, "\n") > 2 {
		fmt.Fprintln(w, "The record's last line names a public database, record and tree size. Checking these needs a stored version and that database's key.")
	}

	if v.pinned != nil {
		return printProven(w, v.pinned)
	}
	_, err = fmt.Fprintf(w, "SIGNED with the key that the mirror names: %s\nTo check it with your own copy of the key, add --sumdb \"$(go env GOSUMDB)\".\n",
		printable.Text(v.head.Key))
	return err
}

func (p Proof) printSums(w io.Writer) {
	fmt.Fprintf(w, "%s@%s\n", p.Module, p.Version)
	fmt.Fprintf(w, "  zip      %s%s\n", p.ZipSum, describeStored(p.Zip))
	fmt.Fprintf(w, "  go.mod   %s%s\n", p.ModSum, describeStored(p.Mod))
}

func (p Proof) printRecord(w io.Writer) {
	printLines(w, fmt.Sprintf("record %d of %s", p.Record.ID, p.Database), p.Record.Text)
	fmt.Fprintf(w, "inclusion proof, %d hashes\n", len(p.Path))
	for _, h := range p.Path {
		fmt.Fprintf(w, "  %s\n", h)
	}
}

// printLines writes a title followed by indented text. It sanitizes both, because they may come
// from a dishonest mirror.
func printLines(w io.Writer, title, text string) {
	fmt.Fprintln(w, printable.Text(title))
	for line := range strings.Lines(text) {
		fmt.Fprintf(w, "  %s\n", printable.Text(strings.TrimSuffix(line, "\n")))
	}
}

func printProven(w io.Writer, key note.Verifier) error {
	_, err := fmt.Fprintf(w, "PROVEN with the key %s+%08x alone: both h1 hashes\n", key.Name(), key.KeyHash())
	return err
}

func describeStored(r *proofRef) string {
	if r == nil {
		return "  (bytes not stored)"
	}
	return fmt.Sprintf("  (the mirror stores sha256:%s, %d bytes)", r.SHA256, r.Size)
}
