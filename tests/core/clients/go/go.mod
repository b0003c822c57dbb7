module tickwire.invalid/clients/go

go 1.21

require (
	github.com/eclipse/paho.mqtt.golang v1.5.0
	github.com/nshafer/phx v0.2.5
)

require (
	github.com/gorilla/websocket v1.5.3 // indirect
	golang.org/x/net v0.27.0 // indirect
	golang.org/x/sync v0.7.0 // indirect
)
