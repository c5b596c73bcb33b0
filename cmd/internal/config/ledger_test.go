package config

import "testing"

func TestLedgerKeepTakesMForMonths(t *testing.T) {
	for text, want := range map[string]string{"6M": "180d", "6m": "6m0s", "1440M": "1d"} {
		k := keepFlag{Period: new(Period)}
		if err := k.Set(text); err != nil || k.String() != want || len(k.Warnings()) != 1 {
			t.Errorf("%s is %s, %v, with the warnings %q; want %s and one warning", text, k.String(), err, k.Warnings(), want)
		}
	}
}
