package export

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/client"
	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/base/retry/outlast"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
)

// fakeNode returns a node that answers with serve. call counts the requests from 1.
func fakeNode(t *testing.T, serve func(call int, w http.ResponseWriter, r *http.Request)) node {
	token := peer.NewToken()
	listen := func(id string) *peer.Link {
		hello := peer.Hello{Cluster: strings.Repeat("c", 32), Node: id, Boot: id, Name: "test", Level: catalog.NewestLevel}
		l, err := peer.Listen(peer.Config{Listen: "localhost:0", Credentials: peer.FromToken(token, id),
			Self: func() peer.Hello { return hello }})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}

	var calls atomic.Int32
	server := listen("server")
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { serve(int(calls.Add(1)), w, r) })
	server.Handle("POST /v1/export/", handler)
	server.Handle("GET /v1/export/", handler)

	host := outlast.Config{Window: time.Minute}.Host("the mirror", nil)
	host.Reached()
	return node{&client.Conn{Link: listen(peer.CommandPrefix + "test"), Node: peer.Member{Address: server.Addr().String()}, Host: host}}
}

func breakOff(w http.ResponseWriter) {
	w.(http.Flusher).Flush()
	panic(http.ErrAbortHandler)
}

func TestZipsGoOnWhereTheyWere(t *testing.T) {
	n := fakeNode(t, func(call int, w http.ResponseWriter, r *http.Request) {
		var versions []module.Version
		_ = json.NewDecoder(r.Body).Decode(&versions)
		if call > 1 && versions[0].Path == "aaaa" {
			t.Error("a complete zip is asked for again")
		}

		for _, mv := range versions {
			switch {
			case call == 1 && mv.Path == "bcde":
				io.WriteString(w, "\nbc")
				return
			case call == 2:
				io.WriteString(w, "\nb")
				breakOff(w)
			case call == 3:
				io.WriteString(w, "the node stops\n{\"status\":503}\n")
				return
			case call == 4:
				io.WriteString(w, "the node stops\n{\"sta")
				return
			case mv.Path == "gone":
				io.WriteString(w, "it was removed\n{\"status\":403}\n")
				return
			}
			io.WriteString(w, "\n"+mv.Path)
		}
	})

	zips := &zipStream{ctx: t.Context(), node: n, versions: []module.Version{{Path: "aaaa"}, {Path: "bcde"}, {Path: "gone"}}}
	defer zips.close()
	for _, want := range []string{"aaaa <nil>", "bcde <nil>", " the mirror no longer serves it: it was removed"} {
		b, err := io.ReadAll(io.LimitReader(zips.next(), 4))
		if got := fmt.Sprintf("%s %v", b, err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestEachWantGetsOneAnswer(t *testing.T) {
	n := fakeNode(t, func(call int, w http.ResponseWriter, r *http.Request) {
		var q bundle.DescribeRequest
		_ = json.NewDecoder(r.Body).Decode(&q)
		for i, want := range q.Wants {
			a := answer{Index: i, Reason: want.Module.Path}
			switch {
			case call == 1 && i == 1:
				breakOff(w)
			case a.Reason == "election" && call < 4:
				a.Status = http.StatusServiceUnavailable
			case a.Reason == "outage":
				a.Status, a.FaultAge = http.StatusServiceUnavailable, "100"
			case a.Reason == "malformed":
				a.Status = http.StatusBadGateway
			}
			_ = json.NewEncoder(w).Encode(a)
		}
	})

	var q bundle.DescribeRequest
	for _, path := range []string{"stored", "outage", "election", "malformed"} {
		q.Wants = append(q.Wants, bundle.Want{Module: module.Version{Path: path}})
	}
	var got []string
	err := n.describe(t.Context(), q, func(i int, a answer) error {
		got = append(got, fmt.Sprint(i, " ", a.Reason, " ", a.Status))
		return nil
	})

	slices.Sort(got)
	if want := []string{"0 stored 0", "1 outage 503", "2 election 0", "3 malformed 502"}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}
