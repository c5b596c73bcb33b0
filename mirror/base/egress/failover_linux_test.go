package egress

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// answerDNS responds to one query over a stream, with the addresses 127.0.0.1 to 127.0.0.3.
func answerDNS(conn net.Conn) {
	defer conn.Close()
	query := make([]byte, 1024)
	n, err := conn.Read(query)
	var m dnsmessage.Message
	if err != nil || m.Unpack(query[2:n]) != nil {
		return
	}

	m.Response, m.Authoritative = true, true
	if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
		for i := range byte(3) {
			m.Answers = append(m.Answers, dnsmessage.Resource{
				Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class},
				Body:   &dnsmessage.AResource{A: [4]byte{127, 0, 0, i + 1}},
			})
		}
	}

	response, _ := m.Pack()
	conn.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(response))), response...))
}

func TestFailoverTriesEachAddressOfAName(t *testing.T) {
	f := &failover{resolver: &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go answerDNS(server)
		return client, nil
	}}}

	port := 0
	for i := range 3 {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.%d:%d", i+1, port))
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		port = l.Addr().(*net.TCPAddr).Port
	}

	for round := range 2 {
		reached := map[string]bool{}
		for range 3 {
			conn, err := f.dial(t.Context(), "tcp", fmt.Sprint("mirror.test.:", port))
			if err != nil {
				t.Fatal(err)
			}
			reached[conn.RemoteAddr().String()] = true
			f.leave(f.pool, conn.RemoteAddr().String())
			conn.Close()
		}

		if len(reached) != 3 {
			t.Errorf("round %d has reached %v, want all three addresses", round, reached)
		}
	}
}
