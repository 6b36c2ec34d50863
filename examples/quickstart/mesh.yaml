mesh: { name: europe }
nodes:
  - { name: berlin, ip_address: 10.0.0.1 }
  - { name: paris, ip_address: 10.0.0.2 }
routes:
  - { source: berlin, target: paris, bidirectional: true }
