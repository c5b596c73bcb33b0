package edge

import (
	"net/netip"
	"testing"
	"time"

	"modmirror/mirror/guard/ledger"
)

func TestAddressesAreSentTwice(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		now := time.Now()
		s.ledger.RecordAddress(ledger.Address{Client: "token ci", Address: netip.MustParseAddr("192.0.2.7"), First: now, Last: now})
		pass(time.Minute)

		centre.change(func() {
			if centre.addresses != 2 {
				t.Errorf("the centre got the address %d times, want twice, in case of a crash", centre.addresses)
			}
		})
	})
}
