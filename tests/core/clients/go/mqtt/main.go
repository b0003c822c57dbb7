// A client with github.com/eclipse/paho.mqtt.golang. The arguments and lines are described in adapters/mqtt.mjs.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"

	mqtt "github.com/eclipse/paho.mqtt.golang"
)

type message struct {
	Topic   string `json:"topic"`
	Payload string `json:"payload"`
	QoS     byte   `json:"qos"`
	Retain  bool   `json:"retain"`
}

func received(_ mqtt.Client, m mqtt.Message) {
	line, err := json.Marshal(message{m.Topic(), string(m.Payload()), m.Qos(), m.Retained()})
	if err != nil {
		panic(err)
	}
	fmt.Println(string(line))
}

func wait(token mqtt.Token) {
	if token.Wait() && token.Error() != nil {
		panic(token.Error())
	}
}

func main() {
	options := mqtt.NewClientOptions().AddBroker("tcp://127.0.0.1:" + os.Args[1]).SetClientID(os.Args[2]).SetCleanSession(false)
	client := mqtt.NewClient(options)
	wait(client.Connect())
	topics := map[string]byte{}
	for _, topic := range os.Args[3:] {
		topics[topic] = 1
	}
	wait(client.SubscribeMultiple(topics, received))
	fmt.Println("subscribed")
	input := bufio.NewScanner(os.Stdin)
	for input.Scan() {
		var m message
		if err := json.Unmarshal(input.Bytes(), &m); err != nil {
			panic(err)
		}
		wait(client.Publish(m.Topic, m.QoS, m.Retain, m.Payload))
	}
	client.Disconnect(100)
}
