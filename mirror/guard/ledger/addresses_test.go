package ledger

import (
	"fmt"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func useNow(client, address, edge string) Address {
	return Address{Client: client, Address: netip.MustParseAddr(address), Edge: edge, First: time.Now(), Last: time.Now()}
}

// wantAddresses checks the table that people see for a client, in any order.
func wantAddresses(t *testing.T, l *Ledger, client string, want ...string) {
	t.Helper()
	a, _, err := l.Addresses(t.Context(), Query{Client: client})
	var got []string
	for _, row := range Merge(a).AddressRows() {
		got = append(got, strings.TrimSpace(row.From+" "+row.Edge))
	}

	slices.Sort(got)
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("addresses of %s: got %q, %v; want %q", client, got, err, want)
	}
}

func TestAddressesSurviveARestartAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := open(t, Config{Node: "A"})
		first := time.Now()
		l.RecordAddress(useNow("token ci", "192.0.2.7", ""))
		l.RecordAddress(useNow("token ci", "2001:db8::7", "paris"))
		l.RecordAddress(useNow("token other", "192.0.2.8", ""))
		pass(48 * time.Hour)
		l.RecordAddress(useNow("token ci", "192.0.2.7", ""))

		l = restart(t, l, "A")
		wantAddresses(t, l, "ci", "192.0.2.7", "2001:db8::7 paris")
		a, _, _ := l.Addresses(t.Context(), Query{Client: "192.0.2.7"})
		if len(a.Addresses) != 1 || !a.Addresses[0].First.Equal(first) || !a.Addresses[0].Last.Equal(time.Now()) {
			t.Errorf("got %+v, want one address from %v to now", a.Addresses, first)
		}
		want(t, l, Query{}, 0, false) // addresses are no downloads

		pass(DefaultKeep - time.Hour)
		wantAddresses(t, l, "ci", "192.0.2.7")
		if file := fileOf(l.addresses); strings.Contains(string(file), "2001:db8::7") {
			t.Errorf("the file has an expired address:\n%s", file)
		}
	})
}

func TestAddressesAreHandedOver(t *testing.T) {
	a, b := open(t, Config{Node: "A"}), open(t, Config{Node: "B"})
	a.RecordAddress(useNow("token ci", "192.0.2.7", ""))
	a.RecordAddress(useNow("token ci", "192.0.2.8", "paris"))
	b.RecordAddress(useNow("token ci", "192.0.2.7", ""))
	copyLedger(t, a, b)

	b = restart(t, b, "B")
	wantAddresses(t, b, "ci", "192.0.2.7", "192.0.2.8 paris")
	if _, c, _ := b.Addresses(t.Context(), Query{}); !slices.Contains(c.Nodes, "A") {
		t.Errorf("the addresses cover the nodes %q, want A too", c.Nodes)
	}
	if a.Close(); !IsDir(a.config.Dir) {
		t.Error("a ledger with only addresses cannot be imported")
	}
}

func TestFleetEvictsNoStrangeAddress(t *testing.T) {
	l := open(t, Config{})
	strange := useNow("token ci", "203.0.113.9", "")
	strange.First, strange.Last = time.Now().Add(-time.Hour), time.Now().Add(-time.Hour)
	l.RecordAddress(strange)
	for i := range 30_000 {
		l.RecordAddress(useNow("token ci", fmt.Sprintf("10.1.%d.%d", i/256, i%256), ""))
	}

	a, _, err := l.Addresses(t.Context(), Query{Client: "ci"})
	rows := Merge(a).AddressRows()
	if err != nil || len(rows) > 1+maxRowsPerNetwork || rows[0].From != "203.0.113.9" {
		t.Errorf("got %d rows, %v; want a few, and the strange address first", len(rows), err)
	}
	if len(a.Notes) != 1 || !strings.Contains(a.Notes[0], "10.1.0.0/16") {
		t.Errorf("got the notes %q, want one about the fleet's network", a.Notes)
	}
}

func TestStrangeAddressStandsOutInsideAFleetsNetwork(t *testing.T) {
	l := open(t, Config{})
	l.RecordAddress(useNow("token ci", "10.1.200.7", ""))
	for i := range 4096 {
		l.RecordAddress(useNow("token ci", fmt.Sprintf("10.1.%d.%d", i/256, i%256), ""))
	}
	wantAddresses(t, l, "ci", "10.1.0.0/20 (4096 addresses)", "10.1.200.7")
}

// A row needs the most memory if it has its network to itself.
func TestMemoryOfAddressesIsBounded(t *testing.T) {
	before := liveHeap()
	l := open(t, Config{})
	flood := func(edgeOf func(int) string) {
		for i := range 20_000 {
			l.RecordAddress(useNow("token ci", fmt.Sprintf("2001:db8:%x:1111:2222:3333:4444:5555", i), edgeOf(i)))
		}
	}

	l.RecordAddress(useNow("token other", "192.0.2.7", ""))
	flood(func(i int) string { return fmt.Sprint("edge", i%100) })
	wantAddresses(t, l, "other", "192.0.2.7") // edges cannot evict the node's own rows
	flood(func(int) string { return "" })

	const limit = 8_000_000 // the garbage collector can double it
	used := liveHeap() - before
	if t.Logf("%d bytes", used); used > limit {
		t.Errorf("the addresses take %d bytes, want at most %d", used, limit)
	}
	runtime.KeepAlive(l)
}
