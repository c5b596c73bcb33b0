package upstream

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/egress"
)

func TestReachOf(t *testing.T) {
	for want, list := range map[addrClass][]string{
		publicAddr:   {"8.8.8.8", "2001:4860::1", "64:ff9b::808:808", "172.32.0.1", "100.63.255.255", "100.128.0.1"},
		privateAddr:  {"10.0.0.1", "172.16.0.1", "192.168.1.1", "100.64.0.1", "fd12::1", "::ffff:10.0.0.1", "64:ff9b::a00:1", "2002:a00:1::", "198.18.0.1", "fec0::1"},
		loopbackAddr: {"127.0.0.1", "127.9.9.9", "::1", "::ffff:127.0.0.1", "64:ff9b::7f00:1"},
		forbiddenAddr: {"0.0.0.0", "::", "0.1.2.3", "169.254.169.254", "fe80::1", "fe80::1%eth0", "224.0.0.1", "ff02::1", "255.255.255.255", "100.100.100.200", "fd00:ec2::254", "64:ff9b::a9fe:a9fe", "2002:a9fe:a9fe::",
			"168.63.129.16", "64:ff9b::a83f:8110", "64:ff9b:1::1", "64:ff9b:1::a00:1", "::7f00:1", "::a00:1"},
	} {
		for _, s := range list {
			if got := classifyAddr(netip.MustParseAddr(s)); got != want {
				t.Errorf("reachOf(%s) = %d, want %d", s, got, want)
			}
		}
	}
	if got := classifyAddr(netip.Addr{}); got != forbiddenAddr {
		t.Errorf("reachOf of no address = %d", got)
	}
}

// Behind a proxy, which resolves names itself, a name is all that can be checked.
func TestHostReach(t *testing.T) {
	for want, list := range map[addrClass][]string{
		publicAddr:    {"example.com", "EXAMPLE.com.", "8.8.8.8", "8.8.8.8.", "localhost.example", "1.example.com"},
		privateAddr:   {"10.0.0.1", "10.0.0.1.", "fd12::1"},
		loopbackAddr:  {"localhost", "LOCALHOST.", "x.localhost", "127.0.0.1", "127.0.0.1.", "::1"},
		forbiddenAddr: {"127.1", "0x7f.1", "0X7F.1.", "2130706433", "0177.0.0.1", "169.254.169.254", "169.254.169.254.", "fe80::1%25eth0"},
	} {
		for _, s := range list {
			if got := classifyHost(s); got != want {
				t.Errorf("hostReach(%s) = %d, want %d", s, got, want)
			}
		}
	}
}

// The operator may configure an upstream at a forbidden address. Its redirects reach loopback at
// most.
func TestCeilingOfForbiddenUpstream(t *testing.T) {
	req := func(url string) *http.Request {
		r, err := http.NewRequestWithContext(t.Context(), "GET", url, nil)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	n := newNetwork(Config{Transport: roundTrip(func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 200, Body: http.NoBody}, nil
	})}, nil)
	if _, ceiling, err := n.roundTrip(req("http://169.254.169.254")); err != nil || ceiling != loopbackAddr {
		t.Errorf("by name: ceiling %d, %v", ceiling, err)
	}
	srv := httptest.NewServer(http.NotFoundHandler())
	defer srv.Close()
	n = newNetwork(Config{MaxPerHost: 1}, nil)
	n.standard = &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, srv.Listener.Addr().String())
		return linkLocal{c}, err
	}}
	defer n.close()
	resp, ceiling, err := n.roundTrip(req("http://modules.example"))
	if err != nil || ceiling != loopbackAddr {
		t.Fatalf("by address: ceiling %d, %v", ceiling, err)
	}
	resp.Body.Close()
}

// linkLocal is a connection that claims the address of a cloud's metadata service.
type linkLocal struct{ net.Conn }

func (linkLocal) RemoteAddr() net.Addr {
	return &net.TCPAddr{IP: net.IPv4(169, 254, 169, 254), Port: 80}
}

// A mirror that listens on all interfaces recognises each of its machine's addresses as itself.
func TestSelfByInterface(t *testing.T) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, a := range addrs {
		p, err := netip.ParsePrefix(a.String())
		if err != nil || p.Addr().IsLoopback() || p.Addr().Zone() != "" {
			continue
		}
		n++
		u := &url.URL{Scheme: "http", Host: net.JoinHostPort(p.Addr().String(), "3000")}
		for _, self := range []string{":3000", "0.0.0.0:3000", "[::]:3000"} {
			if _, ok := isSelf(u, []string{self}); !ok {
				t.Errorf("%s is not taken for %s", u.Host, self)
			}
		}
		if _, ok := isSelf(u, []string{"127.0.0.1:3000"}); ok {
			t.Errorf("%s is taken for the loopback address", u.Host)
		}
	}
	if n == 0 {
		t.Skip("this machine has no address but loopback")
	}
}

// The dialed address decides, not the name, so DNS rebinding has no effect.
func TestRedirectsReachNoFurtherInside(t *testing.T) {
	var asked int
	srv := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked++ }))
	defer srv.Close()
	n := newNetwork(Config{MaxPerHost: 1}, nil)
	defer n.close()
	req := func() *http.Request {
		r, err := http.NewRequestWithContext(t.Context(), "GET", srv.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	for _, ceiling := range []addrClass{publicAddr, privateAddr} {
		if _, err := n.roundTripRestricted(req(), ceiling); !errors.Is(err, errInnerAddress) {
			t.Errorf("below %d: %v", ceiling, err)
		}
		if _, err := n.restricted[ceiling].RoundTrip(req()); !errors.Is(err, errInnerAddress) {
			t.Errorf("dialed below %d: %v", ceiling, err)
		}
	}
	if asked != 0 {
		t.Errorf("%d requests arrived", asked)
	}
	resp, ceiling, err := n.roundTrip(req())
	if err != nil || ceiling != loopbackAddr {
		t.Fatalf("roundTrip: ceiling %d, %v", ceiling, err)
	}
	resp.Body.Close()

	// The name looks public, so the address of the connection must set the ceiling.
	n.standard = &http.Transport{DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, srv.Listener.Addr().String())
	}}
	named := req()
	named.URL.Host = "modules.example"
	if resp, ceiling, err = n.roundTrip(named); err != nil || ceiling != loopbackAddr {
		t.Fatalf("roundTrip by name: ceiling %d, %v", ceiling, err)
	}
	resp.Body.Close()
	if resp, err = n.roundTripRestricted(req(), ceiling); err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
}

// resolveTo resolves every name to the result of next, until the test ends.
func resolveTo(t *testing.T, next func() [4]byte) {
	real := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = real })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nameServer(next)
	}}
}

// nameServer returns a pipe to the name server of resolveTo. It speaks DNS as over TCP (RFC 1035,
// section 4.2.2).
func nameServer(next func() [4]byte) (net.Conn, error) {
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		for {
			var size uint16
			if binary.Read(server, binary.BigEndian, &size) != nil {
				return
			}
			q := make([]byte, size)
			if _, err := io.ReadFull(server, q); err != nil {
				return
			}
			end := 12 // end of the question: header, labels, root, type and class
			for q[end] != 0 {
				end += 1 + int(q[end])
			}
			end += 5
			a := append([]byte{q[0], q[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, q[12:end]...)
			if binary.BigEndian.Uint16(q[end-4:]) == 1 {
				a[7] = 1
				a = append(a, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4)
				addr := next()
				a = append(a, addr[:]...)
			}
			if _, err := server.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(a))), a...)); err != nil {
				return
			}
		}
	}()
	return client, nil
}

// A redirect to a name with a private address is refused like one to the address itself.
func TestRedirectToNameOfInside(t *testing.T) {
	var asked int
	srv := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { asked++ }))
	defer srv.Close()
	resolveTo(t, func() [4]byte { return [4]byte{127, 0, 0, 1} })
	n := newNetwork(Config{MaxPerHost: 1}, nil)
	defer n.close()
	_, port, err := net.SplitHostPort(srv.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for ceiling, want := range map[addrClass]error{publicAddr: errInnerAddress, privateAddr: errInnerAddress, loopbackAddr: nil} {
		r, err := http.NewRequestWithContext(t.Context(), "GET", "http://modules.example.:"+port, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := n.roundTripRestricted(r, ceiling)
		if !errors.Is(err, want) {
			t.Errorf("below %d: %v, want %v", ceiling, err, want)
		}
		if err == nil {
			resp.Body.Close()
		}
	}
	if asked != 1 {
		t.Errorf("%d requests arrived, want that of whoever is inside already", asked)
	}
}

// A name first resolves to a public address, and then to a private one. Each dial is checked. The
// public address is not really dialed: the test stops after the check.
func TestNameThatChangesItsAddress(t *testing.T) {
	passed := errors.New("the check was passed")
	for _, inside := range [][4]byte{{10, 0, 0, 1}, {127, 0, 0, 1}, {169, 254, 169, 254}} {
		answers := [][4]byte{{8, 8, 8, 8}, inside, {8, 8, 8, 8}}
		resolveTo(t, func() (a [4]byte) { a, answers = answers[0], answers[1:]; return a })
		n := newNetwork(Config{MaxPerHost: 1}, nil)
		defer n.close()
		check := func(ctx context.Context, network, address string, c syscall.RawConn) error {
			if err := within(publicAddr)(ctx, network, address, c); err != nil {
				return err
			}
			return fmt.Errorf("%s: %w", address, passed)
		}
		n.restricted[publicAddr] = egress.NewTransport(egress.Options{Direct: true, DialCheck: check})
		for i, want := range []error{passed, errInnerAddress, passed} {
			r, err := http.NewRequestWithContext(t.Context(), "GET", "https://modules.example.:8443", nil)
			if err != nil {
				t.Fatal(err)
			}
			if _, err := n.roundTripRestricted(r, publicAddr); !errors.Is(err, want) {
				t.Errorf("%v, connection %d: %v, want %v", inside, i, err, want)
			}
		}
	}
}

// DNS rebinding from end to end: a local upstream redirects to a name that resolves first to
// loopback, and then to an address that no redirect may reach.
func TestRedirectToNameThatChangesItsAddress(t *testing.T) {
	home, m := start(t)
	secure := httptest.NewTLSServer(home)
	defer secure.Close()
	_, port, err := net.SplitHostPort(secure.Listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	var asked atomic.Int32
	resolveTo(t, func() [4]byte {
		if asked.Add(1) == 1 {
			return [4]byte{127, 0, 0, 1}
		}
		return [4]byte{224, 0, 0, 1}
	})
	home.Redirect(modPath, "https://example.com:"+port+"/moved") // the name that httptest has a certificate for
	home.Mount("/moved"+modPath, text(home.Artifact(m, artifact.Mod)))
	l := parse(t, home.URL(), Config{})
	trust(l, secure)
	if _, err := fetch(t, l, m, artifact.Mod); err != nil {
		t.Fatal(err)
	}
	if _, err := fetch(t, l, m, artifact.Mod); err != nil || asked.Load() != 1 {
		t.Errorf("over the same connection: %v; the name server was asked %d times", err, asked.Load())
	}
	l.Close()
	home.Reset()
	_, err = fetch(t, l, m, artifact.Mod)
	checkMatches(t, "over another connection", err, "malformed")
	if err == nil || !strings.Contains(err.Error(), errInnerAddress.Error()) || asked.Load() != 2 {
		t.Errorf("over another connection: %v; the name server was asked %d times", err, asked.Load())
	}
	if n := len(home.Requests()); n != 1 {
		t.Errorf("%d requests arrived, want the one that is redirected", n)
	}
}

// text serves b.
func text(b []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(b) }
}

// The error for an unreachable HTTP proxy omits its password. The test needs its own process,
// because the environment is read only once.
func TestProxyErrorHidesPassword(t *testing.T) {
	const child = "MODMIRROR_TEST_PROXY"
	if os.Getenv(child) != "" {
		_, err := parse(t, "https://modules.example", Config{}).Versions(t.Context(), anyModule.Path)
		fmt.Println("error:", err)
		return
	}
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestProxyErrorHidesPassword$")
	cmd.Env = append(os.Environ(), child+"=1", "HTTPS_PROXY=http://user:s3cret@127.0.0.1:1", "NO_PROXY=")
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "error: https://modules.example/") || strings.Contains(string(out), "s3cret") {
		t.Errorf("%v:\n%s", err, out)
	}
}
