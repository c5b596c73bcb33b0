package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// stream opens a Raft stream from a to b and sends something each way.
func stream(t testing.TB, a, b *testNode) {
	t.Helper()
	out, in := openStream(t, a, b)
	defer out.Close()
	defer in.Close()
	echo(t, out, in)
	echo(t, in, out)
}

func openStream(t testing.TB, a, b *testNode) (out, in net.Conn) {
	t.Helper()
	got := make(chan net.Conn, 1)
	go func() {
		c, err := b.Raft().Accept()
		if err == nil {
			got <- c
		}
		close(got)
	}()
	out, err := a.DialRaft(t.Context(), b.Self().Node, b.addr())
	if err != nil {
		t.Fatal(err)
	}
	return out, <-got
}

func echo(t testing.TB, w, r net.Conn) {
	t.Helper()
	if _, err := io.WriteString(w, "ping"); err != nil {
		t.Fatal(err)
	}
	b := make([]byte, 4)
	if _, err := io.ReadFull(r, b); err != nil || string(b) != "ping" {
		t.Fatalf("read %q, %v", b, err)
	}
}

// everyWay connects from a to the node to at b's address, in each protocol, and expects a refusal.
func everyWay(t *testing.T, a *testNode, to string, b *testNode, class Class, words ...string) {
	t.Helper()
	_, err := a.DialRaft(t.Context(), to, b.addr())
	wantRefusal(t, err, class, words...)
	for _, bulk := range []bool{false, true} {
		_, err := a.Do(t.Context(), Request{Node: to, Addr: b.addr(), Path: "/v1/status", Bulk: bulk})
		wantRefusal(t, err, class, words...)
	}
}

func TestRefusals(t *testing.T) {
	b := start(t, "bbbbbbbbbbbb", func(c *Config, h *Hello) {
		c.Check = func(h Hello) error {
			switch h.Node {
			case "removed":
				return RefuseRemoved(h)
			case "clone":
				return RefuseClone(h, Hello{Node: "clone", Starts: 9, Address: "old:1"})
			case "name":
				return RefuseName(h, Hello{Node: "owner", Address: "owner:1"})
			case "other":
				return errors.New("the catalog says no")
			}
			return nil
		}
	})
	id := "bbbbbbbbbbbb"
	for _, c := range []struct {
		name, node, to string
		change         func(*Config, *Hello)
		class          Class
		words          []string
	}{
		{"removed", "removed", id, nil, Removed, []string{"was removed from cluster c1", "--join"}},
		{"clone", "clone", id, nil, Clone, []string{"copy or an old image", "start 1, known is start 9, last at old:1", "cluster reset --keep-blobs"}},
		{"name", "name", id, nil, NameTaken, []string{"the name name-name belongs to another data directory (node owner, last at owner:1)", "modmirror cluster remove name-name"}},
		{"other reason", "other", id, nil, Refused, []string{"the catalog says no"}},
		{"left behind", "x", id, func(_ *Config, h *Hello) { h.Cluster = "before" }, ForeignCluster, []string{"belongs to cluster before", "to cluster c1", "modmirror status"}},
		{"foreign cluster", "x", id, func(_ *Config, h *Hello) { h.Cluster = "c2" }, ForeignCluster, []string{"belongs to cluster c2", "to cluster c1", "--join"}},
		{"fresh", "x", id, func(_ *Config, h *Hello) { h.Cluster = "" }, Fresh, []string{"has no cluster yet"}},
		{"other node", "x", "wanted", nil, OtherNode, []string{"node wanted was expected at", "(bbbbbbbb)", "modmirror cluster remove"}},
		{"copy of the one it dials", id, id, func(_ *Config, h *Hello) { h.Boot = "another" }, Twice, []string{"another process that runs right now", "Stop the one that is the copy"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			a := start(t, c.node, c.change)
			everyWay(t, a, c.to, b, c.class, c.words...)
			_, err := a.Do(t.Context(), Request{Node: c.to, Addr: b.addr(), Path: "/v1/status"})
			if r, ok := errors.AsType[*Refusal](err); !ok || r.By != b.addr() {
				t.Errorf("%v: want the refusal of the other end", err)
			}
			b.logs.wait(t, append(c.words, "class="+string(c.class))...)
			if _, err := a.Probe(t.Context(), "127.0.0.1:1"); ClassOf(err) != "" || err == nil {
				t.Errorf("nobody there: %v, want an error that is no refusal", err)
			}
		})
	}
	b.logs.mu.Lock()
	defer b.logs.mu.Unlock()
	if n := strings.Count(strings.Join(b.logs.lines, ""), "class=removed"); n != 1 {
		t.Errorf("the same refusal was logged %d times, want once a minute", n)
	}
}

func TestMemberDoesNotAskFreshNode(t *testing.T) {
	fresh := start(t, "fresh", func(_ *Config, h *Hello) { h.Cluster = "" })
	a := start(t, "a", nil)
	everyWay(t, a, "fresh", fresh, Fresh, "(fresh)", "has no cluster yet", "has joined")
	if h, err := a.Probe(t.Context(), fresh.addr()); err != nil || h.Node != "fresh" {
		t.Errorf("Probe = %v, %v", h, err)
	}
}

func TestWrongToken(t *testing.T) {
	other := NewToken()
	a := start(t, "a", func(c *Config, _ *Hello) { c.Credentials = FromToken(other, "a") })
	b := start(t, "b", nil)
	words := []string{testToken.Fingerprint(), other.Fingerprint(), "do not have the same token", "--cluster-token-file"}
	everyWay(t, a, "b", b, WrongToken, words...)
	b.logs.wait(t, append(words, "class=wrong-token")...)
	// b also refuses a client that does not hang up by itself.
	cfg := a.clientTLS(protoRaft)
	cfg.VerifyConnection = nil
	tc, err := tls.Dial("tcp", b.addr(), cfg)
	if err == nil {
		defer tc.Close()
		_, err = readFrame(tc)
	}
	if err == nil || ClassOf(dialRefusal(err, b.addr(), nil, time.Now())) != ForeignCertificate {
		t.Errorf("a node with another token that does not care: %v", err)
	}
	for _, n := range []*testNode{a, b} {
		select {
		case <-n.raftListener.ch:
			t.Error("a stream came through")
		default:
		}
	}
}

// A caller without the token cannot fill the log, even by varying the text of the refusals.
func TestRefusalsInLogAreBounded(t *testing.T) {
	b := start(t, "b", nil)
	for range maxLoggedRefusals + 20 {
		cert, err := FromToken(NewToken(), "caller").Certificate()
		if err != nil {
			t.Fatal(err)
		}
		tc, err := tls.Dial("tcp", b.addr(), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protoH2},
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }}) // even if the server does not list its authority
		if err == nil {
			_, err = tc.Read(make([]byte, 1))
			tc.Close()
		}
		if err == nil {
			t.Fatal("a caller without the token is let in")
		}
	}

	b.logs.wait(t, "many different callers were refused")
	b.Close() // waits for the handshakes that have yet to log their refusal

	b.logs.mu.Lock()
	defer b.logs.mu.Unlock()
	if n := strings.Count(strings.Join(b.logs.lines, ""), "was refused"); n != maxLoggedRefusals {
		t.Errorf("%d lines, want %d", n, maxLoggedRefusals)
	}
}

func TestTokenAgainstFiles(t *testing.T) {
	f := newCertFiles(t)
	ca := newAuthority(NewToken())
	ca.cert.Subject.CommonName = "Example CA"
	f.write(t, ca, "a", time.Now())
	creds, err := FromFiles(f.ca, f.cert, f.key, nil)
	if err != nil {
		t.Fatal(err)
	}
	a, b := start(t, "a", func(c *Config, _ *Hello) { c.Credentials = creds }), start(t, "b", nil)
	everyWay(t, a, "b", b, WrongToken, "the cluster token "+testToken.Fingerprint(), "files")
	b.logs.wait(t, "class=wrong-token", "files", testToken.Fingerprint())
	everyWay(t, b, "a", a, WrongToken)
}

// rawDial connects with TLS settings that no real node uses, and returns the resulting error.
func rawDial(t *testing.T, b *testNode, change func(*tls.Config)) error {
	t.Helper()
	a := start(t, "raw", nil)
	cfg := a.clientTLS(protoRaft)
	cfg.VerifyConnection = nil
	change(cfg)
	tc, err := tls.Dial("tcp", b.addr(), cfg)
	if err != nil {
		return err
	}
	defer tc.Close()
	tc.SetDeadline(time.Now().Add(longEnough))
	_, err = tc.Read(make([]byte, 1))
	return err
}

func TestRefusesOthers(t *testing.T) {
	b := start(t, "b", nil)
	for _, c := range []struct {
		name   string
		change func(*tls.Config)
		class  Class
		alerts []uint8
		words  string
	}{
		{"TLS 1.2", func(c *tls.Config) { c.MinVersion, c.MaxVersion = tls.VersionTLS12, tls.VersionTLS12 }, OldTLS, []uint8{alertProtocolVersion}, "does not speak TLS 1.3"},
		{"no certificate", func(c *tls.Config) { c.GetClientCertificate = nil }, NoCertificate, []uint8{alertBadCertificate}, "no certificate was shown"},
		{"no protocol that is spoken", func(c *tls.Config) { c.NextProtos = []string{"imap"} }, WrongProtocol, []uint8{alertNoProtocol}, "none of the protocols"},
		{"no protocol at all", func(c *tls.Config) { c.NextProtos = nil }, WrongProtocol, nil, "no protocol"},
	} {
		err := rawDial(t, b, c.change)
		if err == nil || len(c.alerts) > 0 && !isAlert(err, c.alerts...) {
			t.Errorf("%s: %v, want the alert %d", c.name, err, c.alerts)
		}
		if c.alerts != nil && ClassOf(dialRefusal(err, b.addr(), nil, time.Now())) == "" {
			t.Errorf("%s: the dialer has no words for %v", c.name, err)
		}
		b.logs.wait(t, "class="+string(c.class), c.words)
	}
}

func TestPlainTalk(t *testing.T) {
	b := start(t, "b", func(c *Config, _ *Hello) {})
	c, err := net.Dial("tcp", b.addr())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	io.WriteString(c, "GET / HTTP/1.1\r\nHost: x\r\n\r\n")
	b.logs.wait(t, "class=old-tls", "public port")

	// The reverse: the server is no node.
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			io.WriteString(c, "HTTP/1.1 400 Bad Request\r\n\r\n")
			c.(*net.TCPConn).CloseWrite()
		}
	}()
	_, err = b.DialRaft(t.Context(), "x", ln.Addr().String())
	wantRefusal(t, err, OldTLS, "does not speak TLS", "--peer-listen")
}

// A copy of a data directory is refused while the original runs, and admitted once the original has
// stopped.
func TestTwice(t *testing.T) {
	b := start(t, "b", nil)
	orig := start(t, "n", nil)
	stream(t, orig, b)
	cp := start(t, "n", func(_ *Config, h *Hello) { h.Boot, h.Starts = "copy", 2 })
	everyWay(t, cp, "b", b, Twice, "another process that runs right now, at "+orig.addr())
	b.logs.wait(t, "class=same-id-twice", orig.addr())
	stream(t, orig, b)
	orig.Close()
	stream(t, cp, b)
	old := start(t, "n", func(_ *Config, h *Hello) { h.Boot, h.Starts = "image", 1 })
	everyWay(t, old, "b", b, Clone, "start 1, known is start 2")
	early := start(t, "n", func(_ *Config, h *Hello) { h.Boot, h.Starts = "early", 0 })
	everyWay(t, early, "b", b, Starting, "has not recorded its start", "full disk")
}

// A retired copy is silent, so the original is not mistaken for the copy when it restarts.
func TestRetired(t *testing.T) {
	b := start(t, "b", nil)
	cp := start(t, "n", func(_ *Config, h *Hello) { h.Boot, h.Starts = "copy", 2 })
	stream(t, cp, b) // the original is away
	cp.Retire()
	orig := start(t, "n", func(_ *Config, h *Hello) { h.Boot, h.Starts = "again", 2 })
	stream(t, orig, b)
	everyWay(t, cp, "b", b, Refused, "takes no part in its cluster")
	_, err := b.DialRaft(t.Context(), "n", cp.addr())
	wantRefusal(t, err, Refused, "runs on a copy")
	command := start(t, "cli", func(_ *Config, h *Hello) { h.Role = "" })
	if _, err := command.Probe(t.Context(), cp.addr()); err != nil {
		t.Errorf("a command gets no answer: %v", err)
	}
}

func TestDialerChecksToo(t *testing.T) {
	a := start(t, "a", func(c *Config, _ *Hello) {
		c.Check = func(h Hello) error { return RefuseRemoved(h) }
	})
	b := start(t, "b", nil)
	_, err := a.DialRaft(t.Context(), "b", b.addr())
	wantRefusal(t, err, Removed, "name-b")
}

func TestDialRaftEndsWithItsContext(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections, but never answers
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	a := start(t, "a", nil)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer cancel()
		if c, err := ln.Accept(); err == nil {
			defer c.Close()
			c.Read(make([]byte, 1)) // the handshake has begun
			cancel()
			io.Copy(io.Discard, c) // until the dialer hangs up
		}
	}()
	if _, err := a.DialRaft(ctx, "b", ln.Addr().String()); !errors.Is(err, context.Canceled) {
		t.Errorf("DialRaft = %v", err)
	}
}

// The dialer checks the responder's id, even if the responder admits any caller.
func TestDialerChecksWhoAnswers(t *testing.T) {
	a := start(t, "a", nil)
	var b *testNode
	b = start(t, "b", func(c *Config, _ *Hello) {
		c.Check = func(Hello) error {
			b.set(func(h *Hello) { h.Node = "z" })
			return nil
		}
	})
	_, err := a.DialRaft(t.Context(), "b", b.addr())
	wantRefusal(t, err, OtherNode, "node b was expected", "(z)")
	b.set(func(h *Hello) { h.Node = "b" })
	b.Handle("GET /v1/x", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set(helloHeader, b.Self().header()) }))
	_, err = a.Do(t.Context(), Request{Node: "b", Addr: b.addr(), Path: "/v1/x"})
	wantRefusal(t, err, OtherNode, "node b was expected", "(z)")
}

// A connection that breaks is not taken for a node of another version.
func TestBrokenConnectionIsNoRefusal(t *testing.T) {
	a, b := start(t, "a", nil), start(t, "b", nil)
	b.Handle("/", http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }))
	if _, err := a.Do(t.Context(), Request{Node: "b", Addr: b.addr(), Path: "/v1/work"}); err == nil || ClassOf(err) != "" {
		t.Errorf("a request that breaks off: %v", err)
	}

	stream, err := a.dialTLS(t.Context(), b.addr(), protoRaft, 0)
	if err != nil {
		t.Fatal(err)
	}
	stream.CloseWrite()
	io.Copy(io.Discard, stream) // until b has closed its end

	b.Close()
	if all := strings.Join(b.logs.lines, ""); strings.Contains(all, "refused") {
		t.Errorf("the log blames the caller:\n%s", all)
	}
}

func TestTestNodeStaysInAMixedClusterButJoinsNone(t *testing.T) {
	member := Hello{Cluster: "A", Node: "member", Role: "voter", Purpose: Production, Level: oldestLevel}
	for cluster, wantRefusal := range map[string]bool{"A": false, "": true} {
		test := Hello{Cluster: cluster, Node: "test", Role: "voter", Purpose: Test, MayBeMixed: true}
		if got := new(Link).checkHellos(member, test, asNewNode); (got != nil) != wantRefusal {
			t.Errorf("test node of cluster %q: checkHellos() = %v, want a refusal: %v", cluster, got, wantRefusal)
		}
	}
}
