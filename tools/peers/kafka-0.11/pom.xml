<?xml version="1.0" encoding="UTF-8"?>
<!-- The oldest broker that Corral's client and `corral move` support. tools/peers.sh copies its jars to .peers/kafka-0.11. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>corral.peers</groupId>
  <artifactId>kafka-oldest</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.12</artifactId><version>0.11.0.3</version></dependency>
    <!-- Part of Java until version 10. -->
    <dependency><groupId>javax.xml.bind</groupId><artifactId>jaxb-api</artifactId><version>2.3.1</version></dependency>
  </dependencies>
</project>
