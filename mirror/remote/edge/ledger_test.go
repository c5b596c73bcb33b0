package edge

import (
	"net/netip"
	"testing"
	"time"

	"modmirror/mirror/guard/ledger"
)

func TestAddressesWaitUntilTheCentreIsUpgraded(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		now := time.Now()
		s.ledger.RecordAddress(ledger.Address{Client: "token ci", Address: netip.MustParseAddr("192.0.2.7"), First: now, Last: now})
		pass(time.Minute)
		if link := s.state(); !link.backlogSince.IsZero() || s.Status().Unsent > 0 {
			t.Errorf("an older centre causes a backlog since %v, with %d rows", link.backlogSince, s.Status().Unsent)
		}

		centre.change(func() { centre.takesAddresses = true })
		pass(time.Minute)
		centre.change(func() {
			if centre.addresses != 2 {
				t.Errorf("the centre got the address %d times, want twice, in case of a crash", centre.addresses)
			}
		})
	})
}
