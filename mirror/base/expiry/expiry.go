// Package expiry decides when to warn that a certificate or a stored credential expires. The status
// and modmirror doctor use it, and the alerts get its result through metrics.
//
// A warning begins only when an automatic renewal is overdue. For example, Vault Agent renews a
// certificate as late as 95% of its life, so one of 20 days gets a warning on its last day.
package expiry

import (
	"crypto/x509"
	"fmt"
	"time"
)

const (
	day  = 24 * time.Hour
	week = 7 * day
	// maxNotice keeps a credential of many years from being a problem for months.
	maxNotice = 31 * day
)

// Date is the end of a certificate or credential. The zero value never expires.
type Date struct {
	At     time.Time     `json:"at"`
	Notice time.Duration `json:"notice"` // how long before At the warning begins
}

// Life is what a node knows about the validity of a credential. An unknown time is zero.
type Life struct {
	From, Until time.Time
	Renewed     time.Time // when the node saw the credential replace another one
}

// End returns the end of the life, with its last twelfth as the period of notice.
func (l Life) End() Date {
	from := l.From
	if from.IsZero() && l.Until.Sub(l.Renewed) < week {
		from = l.Renewed
	}

	switch {
	case l.Until.IsZero():
		return Date{}
	case from.IsZero():
		return Date{At: l.Until, Notice: week}
	}
	return Date{At: l.Until, Notice: min(max(l.Until.Sub(from)/12, 0), maxNotice)}
}

// The periods of notice for a certificate of 90 days or more.
const (
	Monitored = week     // in the status and the alerts
	Inspected = 2 * week // in a check that runs only now and then
)

// OfCertificate returns the end of a certificate. One of 90 days or more gets longNotice, and a
// shorter one the last twentieth of its life.
func OfCertificate(c *x509.Certificate, longNotice time.Duration) Date {
	life := c.NotAfter.Sub(c.NotBefore)

	// The last second is part of the validity (RFC 5280, section 4.1.2.5).
	if life >= 90*day-time.Second {
		return Date{At: c.NotAfter, Notice: longNotice}
	}
	return Date{At: c.NotAfter, Notice: max(life/20, 0)}
}

// Warning returns a text such as "the SAS expires at …", or "" if no warning is due.
func (d Date) Warning(subject string, now time.Time) string {
	if d.At.IsZero() || d.At.Sub(now) >= d.Notice {
		return ""
	}

	verb := "expires"
	if now.After(d.At) {
		verb = "expired"
	}
	return fmt.Sprintf("%s %s at %s", subject, verb, d.At.UTC().Format(time.RFC3339))
}
