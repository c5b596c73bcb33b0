package expiry

import (
	"crypto/x509"
	"testing"
	"time"
)

func TestWarningBeginsAtNotice(t *testing.T) {
	end := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	certificate := func(life, longNotice time.Duration) Date {
		return OfCertificate(&x509.Certificate{NotBefore: end.Add(-life), NotAfter: end}, longNotice)
	}

	for name, tt := range map[string]struct {
		date Date
		want time.Duration
	}{
		"certificate of 72 hours": {certificate(3*day, Monitored), 216 * time.Minute},
		"certificate of 80 days":  {certificate(80*day, Inspected), 4 * day},
		"certificate of 90 days":  {certificate(90*day-time.Second, Inspected), 14 * day},
		"certificate of a year":   {certificate(365*day, Monitored), week},
		"SAS of 360 days":         {Life{From: end.Add(-360 * day), Until: end}.End(), 30 * day},
		"SAS of ten years":        {Life{From: end.AddDate(-10, 0, 0), Until: end}.End(), 31 * day},
		"unknown start":           {Life{Until: end}.End(), week},
		"renewed for an hour":     {Life{Until: end, Renewed: end.Add(-time.Hour)}.End(), 5 * time.Minute},
		"renewed too late":        {Life{Until: end, Renewed: end.Add(time.Hour)}.End(), 0},
	} {
		begin := end.Add(-tt.want)
		if tt.date.Warning("it", begin) != "" || tt.date.Warning("it", begin.Add(time.Second)) == "" {
			t.Errorf("%s: got %v, want a warning %v before the end", name, tt.date, tt.want)
		}
	}

	if got := (Life{}).End().Warning("a key", end); got != "" {
		t.Errorf("without an end: got %q, want no warning", got)
	}
}
