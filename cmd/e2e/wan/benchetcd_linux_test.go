//go:build wan && bench

package wan

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/base/task"
)

// etcdMember is an etcd process with its default timeouts.
type etcdMember struct {
	cmd    *exec.Cmd
	url    string
	client *http.Client
}

// etcdFailover freezes etcd's leader, and returns the seconds until a follower has committed a key.
func (s *wanSite) etcdFailover(t *testing.T, members []etcdMember) float64 {
	for _, m := range members {
		m.waitCommit(t)
	}
	leader := -1
	s.WaitFor("etcd's leader", func() bool {
		leader = slices.IndexFunc(members, func(m etcdMember) bool { return m.isLeader(t.Context()) })
		return leader >= 0
	}, func() string { return "" })
	follower := members[(leader+1+rand.N(2))%len(members)]

	thaw := freeze(t, members[leader].cmd.Process)
	defer thaw()
	return follower.waitCommit(t).Seconds()
}

// startEtcd runs etcd on the hosts of the nodes.
func (s *wanSite) startEtcd(t *testing.T) (members []etcdMember, stop func()) {
	if _, err := exec.LookPath("etcd"); err != nil {
		t.Fatalf("%v; on Debian, install etcd-server", err)
	}

	peerURL := func(name string) string { return fmt.Sprintf("http://%s:2380", s.hosts[name].Addr()) }
	var cluster []string
	for _, n := range s.Nodes {
		cluster = append(cluster, n.Name+"="+peerURL(n.Name))
	}

	ctx, kill := context.WithCancel(t.Context())
	for _, n := range s.Nodes {
		host := s.hosts[n.Name]
		url := fmt.Sprintf("http://%s:2379", host.Addr())
		cmd := host.Command(ctx, "etcd", "--name", n.Name, "--data-dir", filepath.Join(s.Dir, "etcd-"+n.Name),
			"--listen-client-urls", url, "--advertise-client-urls", url,
			"--listen-peer-urls", peerURL(n.Name), "--initial-advertise-peer-urls", peerURL(n.Name),
			"--initial-cluster", strings.Join(cluster, ","))
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		members = append(members, etcdMember{cmd: cmd, url: url, client: host.Client()})
	}

	return members, func() {
		kill()
		for _, m := range members {
			m.client.CloseIdleConnections()
			_ = m.cmd.Wait() // it reports the kill
		}
	}
}

// waitCommit returns how long the member needs to commit a key. etcd does not retry a proposal that
// it has forwarded to a frozen leader, so a new request starts every 50 ms.
func (m etcdMember) waitCommit(t *testing.T) time.Duration {
	var requests sync.WaitGroup
	defer requests.Wait()
	ctx, committed := context.WithTimeout(t.Context(), time.Minute)
	defer committed()

	begin := time.Now()
	for ok := true; ok; ok = task.Sleep(ctx, 50*time.Millisecond) {
		requests.Go(func() {
			if m.put(ctx) == nil {
				committed()
			}
		})
	}

	if ctx.Err() == context.DeadlineExceeded {
		t.Fatalf("etcd at %s commits nothing", m.url)
	}
	return time.Since(begin)
}

func (m etcdMember) put(ctx context.Context) error {
	return m.post(ctx, "/v3/kv/put", `{"key": "aw==", "value": "dg=="}`, &struct{}{})
}

func (m etcdMember) isLeader(ctx context.Context) bool {
	var status struct {
		Leader string
		Header struct {
			Member string `json:"member_id"`
		}
	}
	err := m.post(ctx, "/v3/maintenance/status", "{}", &status)
	return err == nil && status.Leader == status.Header.Member
}

// post calls etcd's JSON API.
func (m etcdMember) post(ctx context.Context, path, body string, result any) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, m.url+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	resp, err := m.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, resp.Status)
	}
	return json.NewDecoder(resp.Body).Decode(result)
}
