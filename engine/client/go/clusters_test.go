package curia

import (
	"encoding/json"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"curia/internal/wire"
)

// A clusterCase is an element of cluster-choice.json, which wire/schema/README.md explains.
type clusterCase struct {
	Name      string
	Addresses int
	Steps     []struct {
		Second           time.Duration
		At               *int
		Answer, Decision string
		Leader           bool
	}
}

func TestChoiceOfACluster(t *testing.T) {
	file, err := os.Open("../../../wire/golden/cluster-choice.json")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var cases []clusterCase
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&cases); err != nil {
		t.Fatal(err)
	}
	for _, c := range cases {
		t.Run(c.Name, c.play)
	}
}

func (c clusterCase) play(t *testing.T) {
	var (
		choice    clusterChoice
		addresses []string
		start     = time.Now()
	)
	for i := range c.Addresses {
		addresses = append(addresses, strconv.Itoa(i))
	}
	for i, step := range c.Steps {
		now := start.Add(step.Second * time.Second)
		switch {
		case step.Answer == "":
			choice.missed(addresses[*step.At], now)
		case step.At == nil:
			choice.confirm(answerOf(helloOf(step.Answer), step.Leader))
		default:
			err := choice.judge(addresses[*step.At], answerOf(helloOf(step.Answer), step.Leader), addresses, now)
			got, ok := map[error]string{nil: "use", errUndecided: "wait"}[err]
			if !ok {
				got = "refuse"
			}
			if got != step.Decision {
				t.Errorf("step %d: got %s (%v), want %s", i, got, err, step.Decision)
			}
		}
	}
}

// helloOf reads an answer of the cases, whose clusters are named by a capital letter.
func helloOf(text string) *wire.ServerHello {
	text = strings.NewReplacer("A", strings.Repeat("a", 32), "B", strings.Repeat("b", 32)).Replace(text)
	id := wire.ParseAffiliation(text[:32] + " 0 0 0").ClusterID
	return &wire.ServerHello{ClusterID: id, Affiliation: wire.ParseAffiliation(text)}
}
