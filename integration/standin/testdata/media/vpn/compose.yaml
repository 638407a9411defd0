services:
  vpn:
    image: vpn
    ports: ["51820:51820/udp"]
