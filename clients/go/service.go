// The services that engines advertise, and how a name is resolved to their instances.

package meshstore

import (
	"fmt"
	"regexp"
	"sort"
	"strings"
	"time"
	"unicode/utf8"

	pb "meshstore/meshstorev1"
)

const (
	maxServices = 32
	maxTags     = 16
	maxTagBytes = 63
)

var dnsLabel = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// Service is an instance of a service, which a node offers for as long as it is present. The instances of one node differ in name or
// port.
type Service struct {
	// Name is a DNS label: 1 to 63 of a-z, 0-9 and -, without - at either end.
	Name string
	// Port is the port at the node's IP address; 0 if the service is only reached by mail.
	Port uint16
	// Tags holds up to 16 tags of 1 to 63 bytes each. A caller chooses the instances with a tag as TAG.NAME.
	Tags []string
	// NotReady takes the service out of use: it is shown to operators, but never resolved.
	NotReady bool
}

// Instance is an instance of a service.
type Instance struct {
	// Node is the name of the instance's node, and Host is that node's IP address.
	Node, Host string
	// Port is 0 if it has none.
	Port uint16
	Tags []string
	// Cost is the cost of the path to it; 0 on the engine's own node.
	Cost uint64
}

// Resolved holds the instances of a service.
type Resolved struct {
	// Instances are ordered by cost, then by the name of the node, then by port.
	Instances []Instance
	// Age is how long ago the store last confirmed the instances: up to about 5 s while the engine is connected.
	Age time.Duration
}

func checkServiceName(name string) error {
	if !dnsLabel.MatchString(name) {
		return invalid("service", "must have 1 to 63 of the characters a-z, 0-9 and -, and no - at either end, is %q", name)
	}
	return nil
}

// serviceSelector is what a caller asks for: all instances of a service, or those with a tag.
type serviceSelector struct {
	name string
	// tag is "" for all instances.
	tag string
}

// parseServiceSelector parses NAME or TAG.NAME. A tag may contain dots, and a name cannot.
func parseServiceSelector(text string) (serviceSelector, error) {
	dot := strings.LastIndexByte(text, '.')
	selector := serviceSelector{name: text[dot+1:]}
	if dot >= 0 {
		selector.tag = text[:dot]
		if !isValidTag(selector.tag) {
			return selector, invalid("service", "must be NAME or TAG.NAME, with a tag of 1 to %d bytes of UTF-8, is %q", maxTagBytes, text)
		}
	}
	return selector, checkServiceName(selector.name)
}

func (s serviceSelector) matches(service *pb.ServiceInfo) bool {
	return service.Name == s.name && (s.tag == "" || contains(service.Tags, s.tag))
}

func isValidTag(tag string) bool {
	return tag != "" && len(tag) <= maxTagBytes && utf8.ValidString(tag)
}

// instanceKey identifies an instance among those of its node. Keys sort by name, then by port.
func (s Service) instanceKey() string { return fmt.Sprintf("%s %05d", s.Name, s.Port) }

func (s Service) proto() (*pb.ServiceInfo, error) {
	if err := checkServiceName(s.Name); err != nil {
		return nil, err
	}
	if len(s.Tags) > maxTags {
		return nil, invalid("Tags", "a service can have at most %d, %s has %d", maxTags, s.Name, len(s.Tags))
	}
	for _, tag := range s.Tags {
		if !isValidTag(tag) {
			return nil, invalid("Tags", "must be 1 to %d bytes of UTF-8 each, one is %q", maxTagBytes, tag)
		}
	}
	return &pb.ServiceInfo{Name: s.Name, Port: uint32(s.Port), Tags: append([]string(nil), s.Tags...), Ready: !s.NotReady}, nil
}

// servicesByNode maps node IDs to their services. An entry is valid only while the node is present with the entry's fencing token.
type servicesByNode map[string]*pb.NodeServices

// instances resolves a name by the rules of the Presence.ListServices RPC.
func (s servicesByNode) instances(selector serviceSelector, graph *graph, byCost *Paths) []Instance {
	var instances, degraded []Instance
	for id, offered := range s {
		node, presence := graph.items[id].GetNode(), graph.presenceOf(id)
		if node == nil || node.Status == drained || presence == nil || presence.Token != offered.Token {
			continue
		}
		reached := byCost.reached[node.NodeName]
		for _, service := range offered.Services {
			if reached == nil || !service.Ready || !selector.matches(service) {
				continue
			}
			tags := append([]string(nil), service.Tags...)
			instance := Instance{Node: node.NodeName, Host: node.IpAddress, Port: uint16(service.Port), Tags: tags, Cost: reached.cost}
			if service.Problem == "" {
				instances = append(instances, instance)
			} else {
				degraded = append(degraded, instance)
			}
		}
	}
	if len(instances) == 0 {
		instances = degraded
	}
	sort.Slice(instances, func(i, j int) bool {
		a, b := instances[i], instances[j]
		switch {
		case a.Cost != b.Cost:
			return a.Cost < b.Cost
		case a.Node != b.Node:
			return a.Node < b.Node
		}
		return a.Port < b.Port
	})
	return instances
}
