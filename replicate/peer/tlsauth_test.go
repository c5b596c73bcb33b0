package peer

import (
	"crypto/tls"
	"os"
	"os/exec"
	"testing"
)

func TestForbiddenKeyNamesTheSetting(t *testing.T) {
	const setting = "tlsauth=no256ecc"
	if os.Getenv("GODEBUG") != setting { // crypto/tls reads it only when the process starts
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "GODEBUG="+setting)
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("with GODEBUG=%s: %v\n%s", setting, err, out)
		}
		return
	}

	a, b := start(t, "a", nil), start(t, "b", nil)
	words := []string{setting, "Ed25519", "--peer-cert"}
	everyWay(t, a, "b", b, WrongProtocol, words...)
	b.logs.wait(t, words...)
}

// The alert of the other end has no reason, so a node without the setting can only suggest it.
func TestNoCommonAlgorithmSuggestsTheSettings(t *testing.T) {
	a := start(t, "a", nil)
	config := a.serverTLS(new(clientOffer))
	config.CurvePreferences = []tls.CurveID{tls.CurveID(0xfe00)} // reserved for private use
	ln, err := tls.Listen("tcp", "localhost:0", config)
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()

	go func() {
		if c, err := ln.Accept(); err == nil {
			_ = c.(*tls.Conn).Handshake() // the client checks the failure
			c.Close()
		}
	}()
	_, err = a.DialRaft(t.Context(), "b", ln.Addr().String())
	wantRefusal(t, err, WrongProtocol, "GODEBUG", "tlsauth", "tlskex")
}
