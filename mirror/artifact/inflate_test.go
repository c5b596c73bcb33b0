package artifact_test

import (
	"bytes"
	standard "compress/flate"
	"io"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/klauspost/compress/flate"
)

// The go command inflates with the standard library, and CheckZip with a faster package. Both must
// accept the same streams, with the same output and the same leftover bytes. Otherwise the mirror
// would refuse a valid module.
func TestInflatesLikeStandardLibrary(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	for _, text := range []string{"", "a", strings.Repeat("abc", 30_000), goSource, noise(r, 70_000)} {
		for level := standard.HuffmanOnly; level <= standard.BestCompression; level++ {
			packed := deflated(text, level)
			wantSameInflation(t, packed)

			for range 4 {
				other := bytes.Clone(packed)
				other[r.IntN(min(len(other), 300))] ^= 1 << r.IntN(8) // the Huffman tables are at the front
				wantSameInflation(t, other)
			}
		}
	}

	for range 200 { // blocks of each kind, with tables that are nearly always wrong
		wantSameInflation(t, []byte(noise(r, 1+r.IntN(60))))
	}
}

// The seeds are few and short, because the fuzzer runs them all before it tries a new input.
func FuzzInflate(f *testing.F) {
	for _, level := range []int{standard.HuffmanOnly, standard.NoCompression, standard.BestSpeed, standard.BestCompression} {
		f.Add(deflated("a", level))
		f.Add(deflated(goSource, level))
	}
	f.Fuzz(wantSameInflation)
}

var goSource = strings.Repeat("package main\n\nfunc main() {}\n", 50)

func wantSameInflation(t *testing.T, packed []byte) {
	t.Helper()
	want, left, werr := inflated(packed, standard.NewReader)
	got, rest, gerr := inflated(packed, flate.NewReader)

	if (werr == nil) != (gerr == nil) {
		t.Errorf("stream %.20x: compress/flate: %v, here: %v", packed, werr, gerr)
	}
	if werr == nil && len(want) < 1<<20 && (!bytes.Equal(got, want) || left != rest) {
		t.Errorf("stream %.20x: %d bytes and %d behind the end, want %d and %d, or others",
			packed, len(got), rest, len(want), left)
	}
}

func deflated(text string, level int) []byte {
	var b bytes.Buffer
	w, _ := standard.NewWriter(&b, level)
	_, _ = io.WriteString(w, text)
	w.Close()
	return b.Bytes()
}

// inflated returns up to 1 MiB of the content of packed, and the number of bytes after its end.
func inflated(packed []byte, newReader func(io.Reader) io.ReadCloser) (data []byte, left int, err error) {
	in := bytes.NewReader(packed)
	data, err = io.ReadAll(io.LimitReader(newReader(in), 1<<20))
	return data, in.Len(), err
}

func noise(r *rand.Rand, n int) string {
	b := make([]byte, n)
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return string(b)
}
