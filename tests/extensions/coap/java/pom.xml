<?xml version="1.0" encoding="UTF-8"?>
<!-- Names Californium; tests/tools/install/coap copies it to where the tests find it. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tickwire.invalid</groupId>
  <artifactId>californium</artifactId>
  <version>0</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.eclipse.californium</groupId>
      <artifactId>californium-core</artifactId>
      <version>3.14.0</version>
    </dependency>
    <dependency>
      <groupId>org.eclipse.californium</groupId>
      <artifactId>scandium</artifactId>
      <version>3.14.0</version>
    </dependency>
    <dependency>
      <groupId>org.eclipse.californium</groupId>
      <artifactId>element-connector-tcp-netty</artifactId>
      <version>3.14.0</version>
    </dependency>
  </dependencies>
</project>
