package sites

import "testing"

// An edge of a released version has stopped between the removal and the undo that replaced a zip.
func TestStoredZipReplacementRefusesNoClient(t *testing.T) {
	simulate(t, func(t *testing.T) {
		n := newNode(t)
		const replaced, local = "a.example/replaced@v1.0.0", "a.example/local@v1.0.0"
		for m, by := range map[string]string{replaced: "the centre", local: "root@host1"} {
			r := removal(m)
			r.By, r.Reason = by, "the centre has other bytes with the same checksum; the edge fetches them"
			_, err := n.replica.Retention.Remove(t.Context(), r)
			must(t, err)
		}

		n.refuses(false, replaced)
		n.refuses(true, local)
	})
}
