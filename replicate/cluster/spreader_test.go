package cluster

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate/peer"
)

func someManifest(t testing.TB) artifact.Manifest {
	t.Helper()
	mv := module.Version{Path: "example.com/m", Version: "v1.0.0"}
	h1 := "h1:" + "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	text := []byte("example.com/m v1.0.0 " + h1 + "\nexample.com/m v1.0.0/go.mod " + h1 + "\n")
	return artifact.Manifest{Module: mv, ZipSum: h1, ModSum: h1, Record: artifact.Record{Database: "sum.example.com", ID: 0, Text: text, TreeSize: 1, Proof: tlog.RecordProof{}}}
}

func TestSpreadHead(t *testing.T) {
	man := someManifest(t)
	head, err := uploadHeader(man, artifact.Zip)
	if err != nil {
		t.Fatal(err)
	}
	r := bufio.NewReader(io.MultiReader(bytes.NewReader(head), bytes.NewReader([]byte("the blob"))))
	got, k, err := readUploadHeader(r)
	if err != nil || k != artifact.Zip || got.Module != man.Module || got.ZipSum != man.ZipSum {
		t.Fatalf("%+v, %v, %v", got, k, err)
	}
	if rest, _ := io.ReadAll(r); string(rest) != "the blob" {
		t.Errorf("after the head comes %q", rest)
	}
	for i := range head {
		if _, _, err := readUploadHeader(bufio.NewReader(bytes.NewReader(head[:i]))); err == nil {
			t.Errorf("%d of %d bytes are taken", i, len(head))
		}
	}
	long := binary.AppendUvarint([]byte{byte(artifact.Zip)}, maxManifest+1)
	if _, _, err := readUploadHeader(bufio.NewReader(io.MultiReader(bytes.NewReader(long), endless{}))); !errors.Is(err, artifact.ErrMalformed) {
		t.Errorf("a manifest that is too long: %v", err)
	}
}

type endless struct{}

func (endless) Read(b []byte) (int, error) { return len(b), nil }

// Any header of a blob is parsed or refused, within the memory limit of a manifest.
func FuzzReadSpreadHead(f *testing.F) {
	head, err := uploadHeader(someManifest(f), artifact.Zip)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(head)
	f.Add([]byte{2, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1})
	f.Add([]byte{0, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		r := bufio.NewReader(bytes.NewReader(b))
		man, k, err := readUploadHeader(r)
		if err != nil {
			return
		}
		again, err := uploadHeader(man, k)
		if err != nil {
			t.Fatalf("%+v cannot be written again: %v", man, err)
		}
		if m2, k2, err := readUploadHeader(bufio.NewReader(bytes.NewReader(again))); err != nil || k2 != k || m2.Module != man.Module || m2.Zip != man.Zip || m2.Mod != man.Mod {
			t.Fatalf("%+v becomes %+v, %v", man, m2, err)
		}
	})
}

// voter starts a node that answers a spread blob with the result of f.
func (g *rig) voter(id string, f func(r *http.Request) (any, error)) peer.Member {
	g.t.Helper()
	l := g.open(id)
	l.Handle("PUT /v1/blob/{digest}", Answering(f))
	return peer.Member{ID: id, Name: id, Address: l.Self().Address}
}

// An ack counts only from the node that was asked, and only for the blob that was sent.
func TestSendTakesOnlyTheOwnAck(t *testing.T) {
	g := newRig(t)
	spreader := &Spreader{raft: g.raft}
	man, ref := someManifest(t), artifact.Ref{Size: 8}
	head, err := uploadHeader(man, artifact.Zip)
	if err != nil {
		t.Fatal(err)
	}
	good := g.voter("GOOD", func(r *http.Request) (any, error) {
		got, err := blobRef(r)
		body := bufio.NewReader(r.Body)
		m, k, err2 := readUploadHeader(body)
		rest, err3 := io.ReadAll(body)
		if err := errors.Join(err, err2, err3); err != nil || got != ref || m.Module != man.Module || k != artifact.Zip || string(rest) != "the blob" || r.Header.Get(appliedHeader) == "" || r.ProtoMajor != 1 {
			t.Errorf("it gets %v, %v, %v, %q, %v, %v", got, m.Module, k, rest, r.Header, err)
		}
		return ack{"GOOD", 7}, nil
	})
	a, err := spreader.send(t.Context(), good, head, ref, strings.NewReader("the blob"))
	if err != nil || a.Node != "GOOD" || a.Starts != 7 || a.Ref != ref || a.At.IsZero() {
		t.Errorf("%+v, %v", a, err)
	}
	for what, answer := range map[string]any{"another's": ack{"GOOD", 7}, "nobody's": ack{}, "none": []byte("yes")} {
		bad := g.voter("BAD"+what[:1], func(*http.Request) (any, error) { return answer, nil })
		if a, err := spreader.send(t.Context(), bad, head, ref, strings.NewReader("the blob")); err == nil {
			t.Errorf("%s ack is taken: %+v", what, a)
		}
	}
}
