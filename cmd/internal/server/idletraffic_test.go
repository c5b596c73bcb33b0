//go:build long

package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Nine idle nodes have each other's status from the last two seconds. That takes one request per
// pair and round. These requests are most of the cost of an idle cluster.
func TestIdleQuestions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, round = 9, 1500 * time.Millisecond
		network, token := newSimNet(1), peer.NewToken()
		var questions atomic.Int64
		var members []peer.Member
		tables := make([]*peer.Table, nodes)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for i := range nodes {
			id, ip := fmt.Sprint("N", i), fmt.Sprint("10.0.0.", i+1)
			self := peer.Hello{Cluster: "C", Node: id, Boot: "B" + id, Starts: 1, Role: config.RoleVoter, Level: catalog.NewestLevel}
			l, err := peer.Listen(peer.Config{Listen: ip + ":3001", Credentials: peer.FromToken(token, id), Self: func() peer.Hello { return self }, Network: network.host(ip, "z")})
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			say := func(context.Context) json.RawMessage { return json.RawMessage(`{"id":"` + id + `"}`) }
			tables[i] = peer.NewTable(peer.TableConfig{Link: l, Members: func() []peer.Member { return members }, OwnStatus: say})
			l.Handle("GET /v1/status", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				questions.Add(1)
				cluster.AnswerStatus(tables[i], say).ServeHTTP(w, r)
			}))
			members = append(members, peer.Member{ID: id, Address: ip + ":3001"})
		}
		for _, table := range tables {
			go table.Run(ctx)
			time.Sleep(70 * time.Millisecond) // nodes do not start together
		}
		time.Sleep(10 * round)
		questions.Store(0)
		const rounds = 40
		oldest := time.Duration(0)
		for range rounds * 10 {
			time.Sleep(round / 10)
			for i, table := range tables {
				for _, s := range table.All() {
					if !s.Healthy {
						t.Fatalf("N%d finds %s ill: %v", i, s.ID, s.Err)
					}
					oldest = max(oldest, time.Since(s.At))
				}
			}
		}
		if got, want := questions.Load(), int64(rounds*nodes*(nodes-1)/2); got > want*11/10 {
			t.Errorf("%d questions in %d rounds, want about %d", got, rounds, want)
		}
		if oldest > 2*time.Second {
			t.Errorf("a status is %v old", oldest)
		}
		t.Logf("%d questions in %d rounds; the oldest status was of %v ago", questions.Load(), rounds, oldest)
		cancel()
	})
}
